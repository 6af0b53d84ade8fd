//! Lets pod traffic pass the host's nftables chains that drop by default: all that is forwarded, and that
//! between the node and its own pods.
//!
//! An accept ends only its own base chain, so each such chain gets rules of ours. They go last, or before
//! a rule that drops everything, so the administrator's explicit drops still hold. nft is spoken to in JSON:
//! the names of others' tables never become syntax. Flannel has no counterpart.

use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;
use serde::Deserialize;
use serde_json::{Value, json};
use skiff_nftables::command::{CommandError, run};
use tracing::info;

use super::Family;
use super::firewalld::{self, Firewalld};
use crate::problem::{Problem, Reason};

/// The comment of our rules, by which the killall script knows them too.
const COMMENT: &str = "skiff";
/// The most base chains that are looked at.
const MAX_CHAINS: usize = 32;

#[derive(Deserialize)]
struct Listing {
    nftables: Vec<Item>,
}

#[derive(Deserialize)]
struct Item {
    chain: Option<Chain>,
    rule: Option<Rule>,
}

#[derive(Deserialize)]
struct Chain {
    family: String,
    table: String,
    name: String,
    #[serde(rename = "type")]
    kind: Option<String>,
    hook: Option<String>,
    policy: Option<String>,
}

#[derive(Deserialize)]
struct Rule {
    handle: u64,
    comment: Option<String>,
    #[serde(default)]
    expr: Vec<Value>,
}

impl Rule {
    fn is_ours(&self) -> bool {
        self.comment.as_deref() == Some(COMMENT)
    }

    /// Whether it drops every packet.
    fn is_catch_all(&self) -> bool {
        let is = |statement: &Value, kinds: [&str; 2]| kinds.iter().any(|kind| statement.get(kind).is_some());
        let verdict = self.expr.iter().find(|statement| !is(statement, ["counter", "log"]));
        verdict.is_some_and(|verdict| is(verdict, ["drop", "reject"]) || verdict["xt"]["name"] == "REJECT")
    }

    /// Whether it leads to the chain that iptables keeps for us.
    fn jumps_to_ours(&self) -> bool {
        self.expr.iter().any(|statement| {
            statement["jump"]["target"].as_str().is_some_and(|chain| chain.starts_with("SKIFF-"))
        })
    }
}

async fn list(nft: &Path, what: Value) -> Result<Vec<Item>, CommandError> {
    let output = run(nft, &["-j", &json!({"nftables": [{"list": what}]}).to_string()], "").await?;
    // Warnings follow the JSON.
    let listing = serde_json::Deserializer::from_str(&output).into_iter::<Listing>().next();
    Ok(listing.and_then(Result::ok).map(|listing| listing.nftables).unwrap_or_default())
}

/// Makes our rules those for `families`; answers the chains where that fails.
pub(super) async fn accept(nft: &Path, firewalld: Option<&Firewalld>, families: &[Family]) -> Vec<Problem> {
    let chains = list(nft, json!({"chains": {}})).await.unwrap_or_default();
    let chains = chains.into_iter().filter_map(|item| item.chain).filter(|chain| {
        matches!(chain.hook.as_deref(), Some("forward" | "input" | "output"))
            && chain.kind.as_deref() == Some("filter")
            && ["ip", "ip6", "inet"].contains(&chain.family.as_str())
            && !chain.table.starts_with("skiff")
    });
    let mut problems = Vec::new();
    let mut is_zoned = false;
    for chain in chains.take(MAX_CHAINS) {
        let families =
            families.iter().filter(|family| chain.family == "inet" || chain.family == family.nft_name);
        let cidrs: Vec<IpNet> = families.clone().flat_map(|family| family.cidrs.clone()).collect();
        let mut wanted: Vec<_> = families.flat_map(|family| rules_for(family, &chain)).collect();
        if let Some(firewalld) = firewalld.filter(|_| chain.table == firewalld::TABLE) {
            wanted.clear();
            if !std::mem::replace(&mut is_zoned, true) {
                problems.extend(trust(firewalld, unnamed(nft, &chain, &cidrs).await).await);
            }
        }
        if let Err(error) = mend(nft, &chain, wanted).await
            && !unnamed(nft, &chain, &cidrs).await.is_empty()
        {
            let Chain { family, table, name, .. } = &chain;
            let message = format!(
                "The host firewall drops pod traffic in the nftables chain {family} {table} {name}, and \
                 no rule can be added to it ({error}); allow traffic from and to {cidrs:?} there"
            );
            problems.push(Problem::new(Reason::HostFirewallDrops, message));
        }
    }
    problems
}

async fn trust(firewalld: &Firewalld, cidrs: Vec<IpNet>) -> Option<Problem> {
    for cidr in cidrs {
        if let Err(error) = firewalld.trust(cidr).await {
            let message = format!(
                "firewalld drops pod traffic, and {cidr} cannot be added to its zone trusted: {error}"
            );
            return Some(Problem::new(Reason::HostFirewallDrops, message));
        }
    }
    None
}

/// The statements of each rule, as nft lists them.
fn rules_for(family: &Family, chain: &Chain) -> Vec<Vec<Value>> {
    let is = |protocol: &str, field: &str, value: Value| json!({"match": {"op": "==", "left": {"payload": {"protocol": protocol, "field": field}}, "right": value}});
    let (ip, accept) = (family.nft_name, || json!({"accept": null}));
    if chain.hook.as_deref() == Some("forward") {
        let both = |cidr| ["saddr", "daddr"].map(|field| vec![is(ip, field, prefix(cidr)), accept()]);
        return family.cidrs.iter().flat_map(both).collect();
    }
    let own_pods = |interface: &str, field: &str| -> Vec<Value> {
        let on = |name| json!({"match": {"op": "==", "left": {"meta": {"key": interface}}, "right": name}});
        family.bridge.map(on).into_iter().chain([is(ip, field, prefix(&family.pod_cidr)), accept()]).collect()
    };
    if chain.hook.as_deref() == Some("output") {
        return vec![own_pods("oifname", "daddr")];
    }
    let query = |(cidr, dns, protocol): (IpNet, IpAddr, &str)| {
        vec![
            is(ip, "saddr", prefix(&cidr)),
            is(ip, "daddr", dns.to_string().into()),
            is(protocol, "dport", 53.into()),
            accept(),
        ]
    };
    family.dns_queries().map(query).chain([own_pods("iifname", "saddr")]).collect()
}

fn prefix(cidr: &IpNet) -> Value {
    json!({"prefix": {"addr": cidr.addr().to_string(), "len": cidr.prefix_len()}})
}

async fn mend(nft: &Path, chain: &Chain, mut wanted: Vec<Vec<Value>>) -> Result<(), CommandError> {
    let Chain { family, table, name, .. } = chain;
    // A chain that cannot be listed has gone since.
    let items = list(nft, json!({"chain": {"family": family, "table": table, "name": name}})).await;
    let Ok(items) = items else { return Ok(()) };
    let rules: Vec<Rule> = items.into_iter().filter_map(|item| item.rule).collect();
    let end = rules.iter().position(Rule::is_catch_all);
    let reachable = &rules[..end.unwrap_or(rules.len())];
    let drops = end.is_some() || chain.policy.as_deref() == Some("drop");

    if !drops || reachable.iter().any(Rule::jumps_to_ours) {
        wanted.clear();
    }
    let ours: Vec<&Rule> = rules.iter().filter(|rule| rule.is_ours()).collect();
    let in_force = reachable.iter().filter(|rule| rule.is_ours()).map(|rule| &rule.expr);
    if ours.len() == wanted.len() && in_force.eq(&wanted) {
        return Ok(());
    }

    let rule = |handle: Option<u64>| {
        let mut rule = json!({"family": family, "table": table, "chain": name});
        if let Some(handle) = handle {
            rule["handle"] = handle.into();
        }
        rule
    };
    let mut commands: Vec<Value> =
        ours.iter().map(|old| json!({"delete": {"rule": rule(Some(old.handle))}})).collect();
    for expr in &wanted {
        let mut new = rule(end.map(|end| rules[end].handle));
        (new["comment"], new["expr"]) = (COMMENT.into(), expr.clone().into());
        commands.push(json!({if end.is_some() { "insert" } else { "add" }: {"rule": new}}));
    }
    match run(nft, &["-j", "-f", "-"], &json!({"nftables": commands}).to_string()).await {
        Err(error) if !wanted.is_empty() => return Err(error),
        Ok(_) if !wanted.is_empty() => {
            info!(family, table, chain = name, "accepted pod traffic in the host firewall")
        }
        _ => {}
    }
    Ok(())
}

/// The CIDRs of which no rule of the administrator's in a chain's table names a part.
async fn unnamed(nft: &Path, chain: &Chain, cidrs: &[IpNet]) -> Vec<IpNet> {
    let items = list(nft, json!({"table": {"family": chain.family, "name": chain.table}})).await;
    let rules =
        items.unwrap_or_default().into_iter().filter_map(|item| item.rule).filter(|rule| !rule.is_ours());
    let network = |statement: Value| {
        let prefix = &statement["match"]["right"]["prefix"];
        format!("{}/{}", prefix["addr"].as_str()?, prefix["len"]).parse().ok()
    };
    let named: Vec<IpNet> = rules.flat_map(|rule| rule.expr).filter_map(network).collect();
    cidrs.iter().filter(|cidr| !named.iter().any(|part| cidr.contains(part))).copied().collect()
}
