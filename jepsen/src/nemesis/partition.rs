//! Links that are cut: silence, not an error.

use anyhow::{Result, ensure};
use async_trait::async_trait;
use rand::RngExt;
use serde_json::json;

use super::{Effect, Fault, NemesisContext};
use crate::net::LinkEnd;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cut {
    /// One manager hears and is heard by nobody.
    One,
    /// A minority and a majority.
    Halves,
    /// Each hears a majority, and no two the same.
    Ring,
    /// One hears everybody; the others are in two halves.
    Bridge,
    /// One is heard and does not hear, or the other way round.
    OneWay,
    /// The leader, alone.
    Leader,
    /// Clients do not reach the leader; managers do.
    Clients,
}

pub struct Partition(pub Cut);

type Links = Vec<(LinkEnd, LinkEnd)>;

/// Both ways.
pub fn between(some: &[u64], others: &[u64]) -> Vec<(LinkEnd, LinkEnd)> {
    let pairs = some
        .iter()
        .flat_map(|a| others.iter().map(move |b| (LinkEnd::Node(*a), LinkEnd::Node(*b))));
    pairs.flat_map(|(a, b)| [(a, b), (b, a)]).collect()
}

/// Each of `nodes`, which stand in a circle, hears as many neighbours as make a majority with it.
fn ring(nodes: &[u64]) -> Links {
    let count = nodes.len();
    let mut cut = Vec::new();
    for (at, to) in nodes.iter().enumerate() {
        // With three, one neighbour is a majority: each hears the one before it.
        let heard = if count == 3 { 1 } else { count / 2 };
        let (before, after) = (heard.div_ceil(2), heard / 2);
        for (other, from) in nodes.iter().enumerate() {
            let behind = (at + count - other) % count;
            let ahead = (other + count - at) % count;
            if from != to && behind > before && ahead > after {
                cut.push((LinkEnd::Node(*from), LinkEnd::Node(*to)));
            }
        }
    }
    cut
}

impl Partition {
    /// The links to cut, among `nodes`, the leader's first where one was asked for.
    fn links(&self, nodes: &[u64], coin: bool) -> Links {
        let (first, rest) = (&nodes[..1], &nodes[1..]);
        match self.0 {
            Cut::One | Cut::Leader => between(first, rest),
            Cut::Halves => {
                let minority = (nodes.len() - 1) / 2;
                between(&nodes[..minority], &nodes[minority..])
            }
            Cut::Ring => ring(nodes),
            Cut::Bridge => {
                let half = rest.len() / 2;
                between(&rest[..half], &rest[half..])
            }
            Cut::OneWay => {
                let both = between(first, rest);
                let hears = |(from, _): &(LinkEnd, LinkEnd)| *from == LinkEnd::Node(nodes[0]);
                both.into_iter().filter(|link| hears(link) == coin).collect()
            }
            Cut::Clients => {
                let leader = LinkEnd::Node(nodes[0]);
                vec![(LinkEnd::Clients, leader), (leader, LinkEnd::Clients)]
            }
        }
    }
}

#[async_trait]
impl Fault for Partition {
    fn name(&self) -> &'static str {
        match self.0 {
            Cut::One => "partition-one",
            Cut::Halves => "partition-halves",
            Cut::Ring => "partition-ring",
            Cut::Bridge => "partition-bridge",
            Cut::OneWay => "partition-one-way",
            Cut::Leader => "partition-leader",
            Cut::Clients => "partition-clients",
        }
    }

    fn about(&self) -> &'static str {
        match self.0 {
            Cut::One => "a manager is cut off from the others",
            Cut::Halves => "a minority and a majority do not hear each other",
            Cut::Ring => "each manager hears a majority, no two the same one",
            Cut::Bridge => "one manager hears all others, who are in two halves",
            Cut::OneWay => "a manager is heard and does not hear, or the other way round",
            Cut::Leader => "the leader is cut off from the others, and clients reach it",
            Cut::Clients => "clients do not reach the leader, managers do",
        }
    }

    async fn strike(&self, ctx: &NemesisContext) -> Result<Effect> {
        let mut nodes: Vec<_> = ctx.running().await?.iter().map(|node| node.number).collect();
        ensure!(nodes.len() > 2, "a partition needs three managers");
        if matches!(self.0, Cut::Leader | Cut::Clients) {
            let leader = ctx.leader().await?.number;
            nodes.retain(|node| *node != leader);
            nodes.insert(0, leader);
        }
        let links = self.links(&nodes, ctx.chance(|chance| chance.random()));
        let network = &ctx.cluster.network;
        network.cut(&links).await?;
        ctx.stay().await;
        let mut blocked = network.blocked().await?;
        network.mend(&links).await?;
        blocked.retain(|link| links.contains(&(link.from, link.to)));
        let count: u64 = blocked.iter().map(|link| link.count).sum();
        Ok(Effect {
            in_effect: count > 0,
            leader_due: self.0 == Cut::Leader,
            evidence: json!({"blocked": count, "links": blocked}),
            violation: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn heard(links: &Links, nodes: &[u64], to: u64) -> BTreeSet<u64> {
        let hears = |from: &&u64| !links.contains(&(LinkEnd::Node(**from), LinkEnd::Node(to)));
        nodes.iter().filter(hears).copied().collect()
    }

    #[test]
    fn each_in_a_ring_hears_a_majority_of_its_own() {
        for count in [3, 5, 7] {
            let nodes: Vec<u64> = (1..=count).collect();
            let links = ring(&nodes);
            let sets: BTreeSet<_> = nodes.iter().map(|node| heard(&links, &nodes, *node)).collect();
            assert_eq!(sets.len(), nodes.len(), "two hear the same of {count}");
            for set in sets {
                assert_eq!(set.len(), nodes.len() / 2 + 1, "{set:?} of {count}");
            }
        }
    }

    #[test]
    fn partitions_cut_what_they_say() {
        let nodes = [1, 2, 3, 4, 5];
        let cut = |cut, coin| Partition(cut).links(&nodes, coin);
        assert_eq!(heard(&cut(Cut::One, true), &nodes, 1), [1].into());
        assert_eq!(heard(&cut(Cut::Halves, true), &nodes, 2), [1, 2].into());
        assert_eq!(heard(&cut(Cut::Halves, true), &nodes, 3), [3, 4, 5].into());
        let bridge = cut(Cut::Bridge, true);
        assert_eq!(heard(&bridge, &nodes, 1).len(), 5);
        assert_eq!(heard(&bridge, &nodes, 2), [1, 2, 3].into());
        let mute = cut(Cut::OneWay, true);
        assert_eq!(heard(&mute, &nodes, 1).len(), 5);
        assert_eq!(heard(&mute, &nodes, 2).len(), 4);
        let deaf = cut(Cut::OneWay, false);
        assert_eq!(heard(&deaf, &nodes, 1), [1].into());
        assert_eq!(heard(&deaf, &nodes, 2).len(), 5);
        assert!(heard(&cut(Cut::Clients, true), &nodes, 2).len() == 5);
    }
}
