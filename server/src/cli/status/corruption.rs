//! Names the members whose data is corrupt, and the commands that replace them.

use super::{Answer, best_informed};
use crate::cli::Connect;
use crate::cluster::process::quote;
use crate::proto::etcdserverpb::AlarmType;
use crate::proto::kontiki::InspectedMember;

/// Returns a problem for each member whose data is corrupt.
pub(super) fn problems(answers: &[Answer], connect: &Connect) -> Vec<String> {
    let members = best_informed(answers).into_iter().flat_map(|(node, _)| &node.members);
    let (corrupt, sound): (Vec<_>, Vec<_>) = members.partition(|member| {
        member.alarms.iter().any(|alarm| alarm == AlarmType::Corrupt.as_str_name())
    });
    let flags = connect.flags_for(&endpoints(answers, &sound));
    corrupt.into_iter().map(|member| advice(member, &flags)).collect()
}

/// Returns the endpoints of these members, preferably those that have just answered.
fn endpoints(answers: &[Answer], members: &[&InspectedMember]) -> Vec<String> {
    let is_member = |answer: &&Answer| {
        members.iter().any(|member| member.id == answer.status.header.unwrap_or_default().member_id)
    };
    let asked: Vec<_> =
        answers.iter().filter(is_member).map(|it| it.endpoint.to_string()).collect();
    match asked.is_empty() {
        true => members.iter().flat_map(|member| member.client_urls.clone()).collect(),
        false => asked,
    }
}

/// `kontiki member replace` would need other URLs, because it adds the new member first.
fn advice(InspectedMember { id, name, peer_urls, .. }: &InspectedMember, flags: &str) -> String {
    let urls = format!("--peer-urls={}", quote(&peer_urls.join(",")));
    let end_of_flags = if name.starts_with('-') { "-- " } else { "" };
    format!(
        "the data of member {name} ({id:x}) is corrupt; stop it, run these commands, and start it \
         with an empty data directory and the printed settings:\n  \
         kontiki member remove {flags} {id:x}\n  \
         kontiki member add {flags} {urls} {end_of_flags}{}",
        quote(name)
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        connect: Connect,
    }

    #[test]
    fn commands_repeat_the_credentials_without_the_password_and_quote_names() {
        let given = ["status", "--cacert=my ca", "--cert=c", "--key=k", "--user=root:secret"];
        let flags = Flags::parse_from(given).connect.flags_for(&["a:1".into(), "b:1".into()]);
        assert_eq!(flags, "--endpoints='a:1,b:1' --cacert='my ca' --cert=c --key=k --user=root");
        let member = InspectedMember {
            name: "-n; ls".to_owned(),
            peer_urls: vec!["http://[::1]:2".to_owned()],
            ..Default::default()
        };
        let text = advice(&member, "FLAGS");
        assert!(text.ends_with("add FLAGS --peer-urls='http://[::1]:2' -- '-n; ls'"), "{text}");
    }
}
