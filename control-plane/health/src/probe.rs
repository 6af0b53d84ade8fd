//! Finds the servers, and asks each how it is.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use skiff_control_plane::supervisor::Role;
use skiff_control_plane::supervisor::node_health::{self, NodeHealth};
use skiff_control_plane::supervisor::status::{self, Peer, ServerStatus};
use skiff_kube::{Client, Error, HttpsClient, Request};
use skiff_net::tls::PeerClientTls;
use skiff_token::wire::PREFIX;

use crate::host::Local;

/// Makes the clients of servers.
pub(crate) struct Connector {
    pub(crate) tls: Arc<PeerClientTls>,
    /// Of each request.
    pub(crate) timeout: Duration,
}

/// The client of one server.
pub(crate) struct Api {
    client: HttpsClient,
    timeout: Duration,
}

/// What a URL has answered.
#[derive(Clone)]
pub(crate) struct Answer {
    /// `None` from an earlier release, and to an agent.
    pub(crate) status: Option<ServerStatus>,
    /// Why there is none otherwise.
    pub(crate) status_error: Option<String>,
    pub(crate) version: Option<String>,
    /// Whether it can read from the datastore, linearizably.
    pub(crate) has_datastore: bool,
    /// Why it is not ready.
    pub(crate) unready: Option<String>,
}

/// A server, and its answer or why there is none.
pub(crate) struct Server {
    pub(crate) peer: Peer,
    pub(crate) url: String,
    pub(crate) answer: Result<Answer, String>,
}

/// What each server, by its name, knows of the nodes.
pub(crate) type Tunnels = Vec<(String, Result<NodeHealth, String>)>;

type Answers = Vec<(String, Result<Answer, String>)>;

impl Connector {
    pub(crate) fn to(&self, url: &str) -> Api {
        let config = self.tls.config();
        Api { client: HttpsClient::new(url, Arc::new(move || config.clone())), timeout: self.timeout }
    }
}

impl Api {
    async fn send(&self, path: &str) -> Result<bytes::Bytes, Error> {
        let sent = tokio::time::timeout(self.timeout, self.client.send(Request::get(path.to_owned())));
        sent.await.map_err(|_| Error::Transport(format!("no answer within {:?}", self.timeout)))?
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        Ok(serde_json::from_slice(&self.send(path).await?)?)
    }

    /// `None` where the server does not have the route, or it is not for this client.
    async fn get_optional<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, String> {
        match self.get(path).await {
            Err(error) if error.is_not_found() || error.is_forbidden() => Ok(None),
            read => read.map(Some).map_err(cause),
        }
    }

    async fn ask(&self) -> Result<Answer, String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Version {
            git_version: String,
        }
        let (status_path, datastore_path) =
            (format!("{PREFIX}{}", status::ROUTE), format!("{PREFIX}/readyz"));
        let (ping, status, version, datastore, api) = tokio::join!(
            self.send(skiff_token::wire::PING),
            self.get_optional::<ServerStatus>(&status_path),
            self.get::<Version>("/version"),
            self.send(&datastore_path),
            self.send("/readyz"),
        );
        ping.map_err(cause)?;
        let (status, status_error) = status.map_or_else(|error| (None, Some(error)), |status| (status, None));
        let own = status.as_ref().map(|status| status.description.version.clone());
        let has_datastore = datastore.is_ok();
        let unready = match (datastore, api) {
            (Err(Error::Transport(why)), _) => Some(format!("the datastore is unavailable: {why}")),
            (Err(error), _) => Some(cause(error)),
            (_, Err(error)) => Some(format!("/readyz fails: {}", failed_checks(&cause(error)))),
            _ => None,
        };
        Ok(Answer {
            version: own.or(version.ok().map(|version| version.git_version)),
            status,
            status_error,
            has_datastore,
            unready,
        })
    }
}

/// An error's own message.
pub(crate) fn cause(error: Error) -> String {
    match error {
        Error::Transport(why) => why,
        other => other.to_string(),
    }
}

/// The failed checks in the body of `/readyz`, or else all of it.
fn failed_checks(body: &str) -> String {
    let failed: Vec<&str> = body.lines().filter_map(|line| line.strip_prefix("[-]")).collect();
    if failed.is_empty() { body.to_owned() } else { failed.join("; ") }
}

impl Server {
    pub(crate) fn status(&self) -> Option<&ServerStatus> {
        self.answer.as_ref().ok()?.status.as_ref()
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.answer.as_ref().is_ok_and(|answer| answer.unready.is_none())
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.peer.member && !self.peer.learner
    }

    pub(crate) fn serves_api(&self) -> bool {
        self.is_ready() && self.peer.role != Role::Store
    }
}

/// Asks the servers that this host knows, and then those that they know.
pub(crate) async fn servers(local: &Local, connector: &Connector) -> Vec<Server> {
    let mut answers = Answers::new();
    let known = local.known.iter().filter_map(|peer| url_of(local, peer));
    ask_new(&mut answers, local.url.iter().chain(&local.given).cloned().chain(known), connector).await;
    let peers = best_view(&answers).unwrap_or(&local.known).clone();
    let silent = peers.iter().filter(|peer| answer_of(&answers, &peer.name).is_none());
    let urls: Vec<String> = silent.filter_map(|peer| url_of(local, peer)).collect();
    ask_new(&mut answers, urls, connector).await;
    match_up(local, peers, &answers)
}

/// Asks each API server about the nodes' tunnels to it. Those of an earlier release are left out.
pub(crate) async fn tunnels(servers: &[Server], connector: &Connector) -> Tunnels {
    // A server must give up on a node before this command gives up on the server.
    let path = format!("{PREFIX}{}?timeout_ms={}", node_health::ROUTE, connector.timeout.as_millis() / 2);
    let asked = servers.iter().filter(|server| server.serves_api()).map(async |server| {
        let health = connector.to(&server.url).get_optional::<NodeHealth>(&path).await.transpose()?;
        Some((server.peer.name.clone(), health))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// This host's server is reached locally: its advertised address may not be reachable from here.
fn url_of(local: &Local, peer: &Peer) -> Option<String> {
    let own = local.url.clone().filter(|_| peer.name == local.name);
    own.or_else(|| (!peer.address.is_empty()).then(|| format!("https://{}", peer.address)))
}

async fn ask_new(answers: &mut Answers, urls: impl IntoIterator<Item = String>, connector: &Connector) {
    let mut new: Vec<String> = Vec::new();
    for url in urls {
        if !new.contains(&url) && answers.iter().all(|(asked, _)| *asked != url) {
            new.push(url);
        }
    }
    let asked = new.into_iter().map(async |url| {
        let answer = connector.to(&url).ask().await;
        (url, answer)
    });
    answers.extend(join_all(asked).await);
}

/// The list of the server that is most up to date.
fn best_view(answers: &Answers) -> Option<&Vec<Peer>> {
    let views = answers.iter().filter_map(|(_, answer)| {
        let answer = answer.as_ref().ok()?;
        let status = answer.status.as_ref().filter(|status| !status.servers.is_empty())?;
        Some(((answer.unready.is_none(), status.revision), &status.servers))
    });
    views.max_by_key(|(rank, _)| *rank).map(|(_, servers)| servers)
}

fn name_in(answer: &Result<Answer, String>) -> Option<&str> {
    Some(&answer.as_ref().ok()?.status.as_ref()?.description.name)
}

fn cluster_id_in(answer: &Result<Answer, String>) -> Option<&str> {
    Some(&answer.as_ref().ok()?.status.as_ref()?.cluster.as_ref()?.id)
}

fn answer_of<'a>(answers: &'a Answers, name: &str) -> Option<&'a (String, Result<Answer, String>)> {
    answers.iter().find(|(_, answer)| name_in(answer) == Some(name))
}

/// Gives each server its answer. Where no servers are known, each URL that was asked counts as one.
fn match_up(local: &Local, peers: Vec<Peer>, answers: &Answers) -> Vec<Server> {
    let unlisted = |(url, answer): &(String, Result<Answer, String>)| {
        let mut peer = Peer::default();
        peer.name = name_in(answer).unwrap_or(url.trim_start_matches("https://")).to_owned();
        Server { peer, url: url.clone(), answer: answer.clone() }
    };
    if peers.is_empty() {
        return answers.iter().map(unlisted).collect();
    }
    let server = |peer: Peer| {
        let url = url_of(local, &peer);
        let at_url = answers.iter().find(|(asked, _)| Some(asked) == url.as_ref());
        let (url, answer) = match (answer_of(answers, &peer.name), at_url) {
            (Some(own), _) => own.clone(),
            (None, Some((url, answer))) => match name_in(answer) {
                Some(other) => (url.clone(), Err(format!("the server {other} answers at its address"))),
                None => (url.clone(), answer.clone()),
            },
            (None, None) => (String::new(), Err("no server has registered this etcd member".to_owned())),
        };
        Server { peer, url, answer }
    };
    let mut servers: Vec<Server> = peers.into_iter().map(server).collect();
    // A server of another cluster is in no list of this one's.
    for answer in answers {
        let ids: Vec<&str> = servers.iter().filter_map(|server| cluster_id_in(&server.answer)).collect();
        if cluster_id_in(&answer.1).is_some_and(|id| !ids.is_empty() && !ids.contains(&id)) {
            servers.push(unlisted(answer));
        }
    }
    servers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(name: &str, address: &str) -> Peer {
        let mut peer = Peer::default();
        (peer.name, peer.address) = (name.to_owned(), address.to_owned());
        peer
    }

    fn answer(url: &str, name: Option<&str>) -> (String, Result<Answer, String>) {
        let status = name.map(|name| {
            let mut status = ServerStatus::default();
            status.description.name = name.to_owned();
            status
        });
        (
            url.to_owned(),
            Ok(Answer { status, status_error: None, version: None, has_datastore: true, unready: None }),
        )
    }

    #[test]
    fn a_server_is_up_only_if_it_answers_itself() {
        let peers = vec![peer("a", "a:1"), peer("old", "b:1"), peer("gone", "a:1"), peer("1f", "")];
        let answers = vec![answer("https://a:1", Some("a")), answer("https://b:1", None)];
        let servers = match_up(&Local::default(), peers, &answers);
        assert_eq!(servers.iter().map(Server::is_ready).collect::<Vec<_>>(), [true, true, false, false]);
        assert_eq!(servers[2].answer.as_ref().err().unwrap(), "the server a answers at its address");
    }

    #[test]
    fn only_the_failed_checks_are_shown() {
        assert_eq!(failed_checks("[+]ping ok\n[-]etcd failed: x\nreadyz check failed"), "etcd failed: x");
    }
}
