//! Starts three members with synced logs in this process, and returns one interface to them.

use std::path::Path;

use kontiki::host::Remote;
use kontiki::kontiki_grpc::node_uri;
use kontiki::{Builder, Caller, CallerLimits, Error, GroupId, Host, Node, NodeId, PeerTls};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};

use crate::service::Notes;

const GROUP: GroupId = GroupId(7);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Via {
    Leader,
    Follower,
    /// The leader of a group whose members use TLS.
    Tls,
    Caller,
    /// The leader of a group on hosts, and a `Remote` on another host.
    Host,
    Remote,
}

#[derive(Clone)]
pub(crate) enum Interface {
    Node(Node<Notes>),
    Remote(Remote<Notes>),
}

pub(crate) struct Group {
    pub(crate) interface: Interface,
    pub(crate) leader: Node<Notes>,
    nodes: Vec<Node<Notes>>,
    hosts: Vec<Host<Notes>>,
}

impl Group {
    pub(crate) async fn start(via: Via, has_tables: bool, dir: &Path) -> Result<Self, Error> {
        let address = |id: u64| format!("127.0.90.1:{}", 7100 + id);
        let mut nodes = Vec::new();
        let mut hosts = Vec::new();
        for (id, tls) in (1..).zip(certificates(dir)) {
            let builder: Builder = Node::builder(id).members([1, 2, 3].map(|id| (id, address(id))));
            let builder = builder.data_dir(dir.join(id.to_string()));
            match via {
                Via::Tls => nodes.push(builder.tls(tls).start(Notes::new(has_tables)).await?),
                Via::Host | Via::Remote => {
                    hosts.push(
                        builder
                            .start_host(Notes::new(false), move |group| {
                                group.start(Notes::new(has_tables))
                            })
                            .await?,
                    );
                }
                _ => nodes.push(
                    builder
                        .serve_callers(CallerLimits::default())
                        .start(Notes::new(has_tables))
                        .await?,
                ),
            }
        }
        let leader = match hosts.first() {
            Some(host) => {
                host.create(GROUP, [1, 2, 3], "").await?;
                host.open::<Notes>(GROUP).await?
            }
            None => nodes[0].clone(),
        };
        leader.read(|_| ()).await?;
        leader.transfer_leadership(Some(leader.status().id)).await?;
        let interface = match via {
            Via::Leader | Via::Tls | Via::Host => Interface::Node(leader.clone()),
            Via::Follower => Interface::Node(nodes[1].clone()),
            Via::Caller => Interface::Remote(Caller::connect([address(1)]).await?.root()),
            Via::Remote => Interface::Remote(hosts[1].remote(GROUP, [])),
        };
        Ok(Self { interface, leader, nodes, hosts })
    }

    pub(crate) async fn stop(self) {
        for node in self.nodes {
            node.shutdown().await;
        }
        for host in self.hosts {
            host.shutdown().await;
        }
    }
}

fn certificates(dir: &Path) -> [PeerTls; 3] {
    let write = |name: &str, text: String| {
        std::fs::write(dir.join(name), text).expect("written");
        dir.join(name)
    };
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.distinguished_name.push(DnType::CommonName, "authority");
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().expect("a key"))
        .expect("signed");
    [1, 2, 3].map(|id| {
        let mut params = CertificateParams::default();
        let uri = node_uri(NodeId::new(id).expect("not zero")).try_into().expect("ASCII");
        params.subject_alt_names.push(SanType::URI(uri));
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &authority).expect("signed");
        PeerTls::files(
            write("ca.crt", authority.pem()),
            write(&format!("{id}.crt"), certificate.pem()),
            write(&format!("{id}.key"), key.serialize_pem()),
        )
    })
}
