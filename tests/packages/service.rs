//! A small service that `.ci/packages` builds outside of the workspace. It uses the engine, the
//! test kit and the client, and through them all other libraries. All connections use TLS.
//!
//! Arguments: a new data directory, two free addresses, the endpoint of a running store, and a
//! directory with the files of `kontiki cert`.

use std::path::Path;

use kontiki::{App, Context, Node, PeerTls};
use kontiki_client::proto::etcdserverpb::PutRequest;
use kontiki_client::tls::{ClientTls, Connector};
use kontiki_client::{Client, Options};
use kontiki_testkit::simulation::Outcome::Executed;
use kontiki_testkit::simulation::Simulation;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Features of `serde_json` change how its values are serialized.
#[derive(Default, Serialize, Deserialize)]
struct Documents(Vec<Value>);

impl App for Documents {
    type Command = Value;
    type Response = Vec<Value>;

    fn apply(&mut self, _: &Context, document: Value) -> Vec<Value> {
        self.0.push(document);
        self.0.clone()
    }
}

fn document() -> Value {
    json!({ "sum": 42, "parts": [40.5, 1.5, -1, u64::MAX], "note": null })
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, data, first, second, store, certificates] = &arguments[..] else {
        return Err("usage: service DIRECTORY ADDRESS ADDRESS ENDPOINT CERTIFICATES".into());
    };
    simulate();

    let file = |name| Path::new(certificates).join(name);
    let tls = PeerTls::files(file("ca.crt"), file("node.crt"), file("node.key"));
    let start = |id: u64| {
        let builder = Node::builder(id).members([(1, first.as_str()), (2, second.as_str())]);
        builder.data_dir(format!("{data}/{id}")).tls(tls.clone()).start(Documents::default())
    };
    let (node, _other) = tokio::try_join!(start(1), start(2))?;
    let documents = node.execute(document()).await?;
    assert_eq!(documents, [document()]);
    assert!(node.metrics().contains("kontiki_peer_connected{peer=\"2\"} 1\n"));

    let PeerTls { authority, identity, protocol, .. } = tls;
    let tls = Connector::new(ClientTls { servers: authority, identity: Some(identity), protocol })?;
    let mut options = Options::default();
    options.tls = Some(tls);
    let client = Client::new(vec![store.parse()?], options);
    client.put(PutRequest::new(data.clone(), documents[0]["sum"].to_string())).await?;
    Ok(())
}

/// Passes a document through the log and a snapshot.
fn simulate() {
    let mut group = Simulation::new(Documents::default).start();
    assert_eq!(group.execute(1, document()), Executed(vec![document()]));
    assert_eq!(group.snapshot(1), Executed(()));
    group.crash(1);
    group.restart(1);
    group.assert_converged();
    assert_eq!(group.read(1, |state| state.0.clone()), Executed(vec![document()]));
}
