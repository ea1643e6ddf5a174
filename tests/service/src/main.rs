//! One node of a bank, in any of its releases. Answers each line of its input with one line.
//!
//! ```text
//!   bank RELEASE ID DIRECTORY ADDRESS,ADDRESS,… [BACKUP]
//!   bank DEPLOYMENT ID DIRECTORY ADDRESS,ADDRESS,…
//! ```

#[path = "../../../examples/deployments/settings.rs"]
mod deployments;
mod releases;

use std::io::stdin;
use std::time::Duration;

use kontiki::membership::MemberState;
use kontiki::{App, Builder, Node, Secret};
use releases::{Bank, Code, Deposits, Memos, Withdrawals};
use serde_json::json;

type Failure = Box<dyn std::error::Error>;

#[tokio::main(worker_threads = 1)]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (release, rest) = arguments.split_first().ok_or("expected a release")?;
    let changes = |code| releases::CODE.get_or_init(|| code);
    match release.as_str() {
        "first" => serve(Bank::<Deposits, 1>::default(), rest).await,
        "first-with-money" => serve(Bank::<Deposits, 1>::with_money(), rest).await,
        "memos" => serve(Memos::default(), rest).await,
        "withdrawals" => serve(Bank::<Withdrawals, 2>::default(), rest).await,
        "lower-case" => {
            changes(Code::LowerCaseFrom(1));
            serve(Bank::<Deposits, 1>::default(), rest).await
        }
        "lower-case-from-3" => {
            changes(Code::LowerCaseFrom(3));
            serve(Bank::<Withdrawals, 3>::default(), rest).await
        }
        "no-panic" => {
            changes(Code::NoPanic);
            serve(Bank::<Deposits, 1>::default(), rest).await
        }
        "abort" => {
            changes(Code::Abort);
            serve(Bank::<Deposits, 1>::default(), rest).await
        }
        "careless" => {
            changes(Code::Careless);
            serve(Bank::<Deposits, 1>::default(), rest).await
        }
        deployment => deploy(deployment, rest).await,
    }
}

/// Runs the first release with the start-up code of the manual.
async fn deploy(deployment: &str, arguments: &[String]) -> Result<(), Failure> {
    let [id, dir, addresses] = arguments else { return Err("expected three arguments".into()) };
    let id: u64 = id.parse()?;
    let mut addresses: Vec<_> = addresses.split(',').collect();
    let secret = &Secret::new("0123456789abcdef".repeat(2))?;
    let builder = match deployment {
        "fixed" => deployments::fixed_machine(id, &addresses, secret),
        "pod" => deployments::pod(id - 1, |ordinal| addresses[ordinal as usize].into(), secret),
        "first-instance" | "instance" => {
            let own = addresses.remove(id as usize - 1);
            let founds = deployment == "first-instance";
            let builder = deployments::instance(id, own, &addresses, founds, secret);
            builder.replace_silent_voters(Duration::from_secs(3))
        }
        _ => return Err(format!("there is no release or deployment {deployment}").into()),
    };
    run(Bank::<Deposits, 1>::default(), builder, dir).await
}

async fn serve<A: App>(app: A, arguments: &[String]) -> Result<(), Failure> {
    let [id, dir, addresses, backup @ ..] = arguments else {
        return Err("too few arguments".into());
    };
    let mut builder = Node::builder(id.parse()?).members((1..).zip(addresses.split(',')));
    if let [backup] = backup {
        builder = builder.found_from_backup(backup);
    }
    run(app, builder, dir).await
}

async fn run<A: App>(app: A, builder: Builder, dir: &str) -> Result<(), Failure> {
    let builder = builder.data_dir(dir).segment_bytes(1 << 20);
    let builder = builder.heartbeat_interval(Duration::from_millis(50));
    let node = builder.election_timeout(Duration::from_millis(500)).start(app).await?;
    for line in stdin().lines() {
        let line = line?;
        let (verb, argument) = line.split_once(' ').unwrap_or((&line, ""));
        match answer(&node, verb, argument).await {
            Ok(answer) => println!("ok {answer}"),
            Err(error) => println!("error {error}"),
        }
    }
    Ok(())
}

async fn answer<A: App>(node: &Node<A>, verb: &str, argument: &str) -> Result<String, Failure> {
    let execute = async |command| {
        let response = node.execute(serde_json::from_value(command)?).await?;
        Ok::<_, Failure>(serde_json::to_value(response)?)
    };
    let answer = match verb {
        "deposit" => {
            let (name, amount) = argument.split_once(' ').ok_or("expected a name and an amount")?;
            execute(json!({"Deposit": {"name": name, "amount": amount.parse::<u64>()?}})).await?
        }
        "execute" => execute(serde_json::from_str(argument)?).await?,
        "read" => node.read(|state| serde_json::to_value(state)).await??,
        "snapshot" => json!(node.snapshot().await?.0),
        "backup" => node.backup(argument).await.map(|_| json!(null))?,
        "activate" => json!(node.activate_version(argument.parse()?).await?),
        "force" => json!(node.force_state().await?),
        "status" => {
            let status = node.status();
            let app = status.app.ok_or("no app")?;
            let (term, base) = (status.leadership.term.0, status.base.0);
            json!({"term": term, "base": base, "repairs": app.repairs, "version": app.active_version})
        }
        // A member that is not simply a voter with a recorded disk appears as null.
        "voters" => {
            node.read(|_| ()).await?;
            let status = node.status();
            let members = status.members.membership.members().iter().map(|member| {
                let votes = member.state == MemberState::VOTER && member.incarnation.is_some();
                votes.then(|| status.given_id(member.id).id)
            });
            let mut ids: Vec<_> = members.collect();
            ids.sort_unstable();
            json!(ids)
        }
        "leave" => node.leave().await.map(|()| json!(null))?,
        "shutdown" => json!(node.shutdown().await.to_string()),
        "stopped" => json!(node.stopped().await.to_string()),
        _ => return Err(format!("there is no verb {verb}").into()),
    };
    Ok(answer.to_string())
}
