//! The containers of one plan, with what the plan has put into them.
//!
//! Classes keep containers in heaps, by scores of when they were pushed. A score that became worse is
//! noticed when its container comes up. One that became better would not be, and neither would room that
//! came back: so for each strategy the fleet notes which containers rose, and each class reads on from
//! where it was. A number for each container, counted up with each rise, tells entries of before from those
//! that replaced them.

use std::collections::BTreeMap;

use super::{
    filter_summary::FilterSummary,
    load::{Load, Usage},
    score::score,
};
use crate::{
    MemoryGroup, State,
    fit::{self, FilterFailure, Offer},
    model::{Container, Resources, Strategy},
};

/// A container that takes agents.
#[derive(Debug, Clone, Copy)]
pub(in crate::plan) struct Host<'a> {
    container: &'a Container,
    memory_group: Option<&'a MemoryGroup>,
    usage: Usage,
    load: Load,
    turn: u64,
}

impl<'a> Host<'a> {
    pub(in crate::plan) fn of(state: &'a State, container: &'a Container) -> Self {
        let usage = Usage::of(state, container);
        let newest = state
            .placed(container.id)
            .and_then(|placed| placed.placements.get_max());
        Self {
            container,
            memory_group: state.memory_group(container.id),
            usage,
            load: usage.load(),
            turn: newest.map_or(0, |id| id.0),
        }
    }

    /// Grows with how lately it was given an agent that it still has.
    pub(super) fn turn(&self) -> u64 {
        self.turn
    }

    pub(in crate::plan) fn load(&self) -> Load {
        self.load
    }

    pub(super) fn offer(&self) -> Offer<'a> {
        Offer {
            container: self.container,
            free: self.usage.free(),
        }
    }
}

/// The index of a host in a [`Fleet`].
pub(in crate::plan) type HostIndex = u32;

/// All containers of a state.
pub(in crate::plan) struct Fleet<'a> {
    /// Those that take agents, by id.
    hosts: Vec<Host<'a>>,
    /// The others.
    closed: FilterSummary<'a>,
    memory_groups: BTreeMap<&'a MemoryGroup, Vec<HostIndex>>,
    rises: Vec<ImprovedHosts>,
    /// The latest turn of any host.
    turn: u64,
}

/// The hosts whose score for a strategy improved, or that gained free capacity. Each such change is a *rise*.
struct ImprovedHosts {
    strategy: Strategy,
    /// All rises in order, each with its host and that host's rise count.
    log: Vec<(HostIndex, u32)>,
    /// The number of rises of each host.
    counts: Vec<u32>,
}

/// A handle to a strategy for which a [`Fleet`] tracks [`ImprovedHosts`].
#[derive(Debug, Clone, Copy)]
pub(in crate::plan) struct TrackedStrategy(usize);

impl<'a> Fleet<'a> {
    pub(in crate::plan) fn of(state: &'a State) -> Self {
        let mut fleet = Self {
            hosts: Vec::new(),
            closed: FilterSummary::default(),
            memory_groups: BTreeMap::new(),
            rises: Vec::new(),
            turn: 0,
        };
        for container in state.containers(None) {
            match fit::open(container) {
                // Classes hold only agents outside all namespaces.
                Ok(()) if !state.admits_tenant(container.id, None) => {
                    fleet.closed.add(FilterFailure::OtherNamespace);
                }
                Ok(()) => fleet.hosts.push(Host::of(state, container)),
                Err(why) => fleet.closed.add(why),
            }
        }
        for (at, host) in (0..).zip(&fleet.hosts) {
            if let Some(group) = host.memory_group {
                fleet.memory_groups.entry(group).or_default().push(at);
            }
        }
        fleet.turn = fleet.hosts.iter().map(Host::turn).max().unwrap_or_default();
        fleet
    }

    /// Those that take agents, by id.
    pub(in crate::plan) fn hosts(&self) -> impl Iterator<Item = (HostIndex, &Host<'a>)> {
        // A state holds far fewer containers than `HostIndex` counts.
        (0..).zip(&self.hosts)
    }

    pub(super) fn host(&self, at: HostIndex) -> &Host<'a> {
        &self.hosts[at as usize]
    }

    /// Why the others take none.
    pub(super) fn closed(&self) -> &FilterSummary<'a> {
        &self.closed
    }

    /// Notes rises for this strategy from now on.
    pub(super) fn follow(&mut self, strategy: Strategy) -> TrackedStrategy {
        let known = self.rises.iter().position(|rises| rises.strategy == strategy);
        TrackedStrategy(known.unwrap_or_else(|| {
            self.rises.push(ImprovedHosts {
                strategy,
                log: Vec::new(),
                counts: vec![0; self.hosts.len()],
            });
            self.rises.len() - 1
        }))
    }

    /// The hosts that rose, each with the number of the rise.
    pub(super) fn rises(&self, TrackedStrategy(n): TrackedStrategy) -> &[(HostIndex, u32)] {
        &self.rises[n].log
    }

    /// How often a host rose.
    pub(super) fn rise(&self, TrackedStrategy(n): TrackedStrategy, at: HostIndex) -> u32 {
        self.rises[n].counts[at as usize]
    }

    /// Puts one more agent into a host.
    pub(in crate::plan) fn take(&mut self, at: HostIndex, resources: Resources) {
        self.turn += 1;
        self.hosts[at as usize].turn = self.turn;
        self.change(at, |usage| usage.take(resources));
        let group = self.hosts[at as usize]
            .memory_group
            .filter(|_| resources.memory_bytes > 0);
        let members = group
            .and_then(|group| self.memory_groups.get(group))
            .into_iter()
            .flatten();
        for other in members.filter(|other| **other != at) {
            self.hosts[*other as usize]
                .usage
                .cede_memory(resources.memory_bytes);
        }
    }

    /// Takes an agent out of a host.
    #[cfg(test)]
    pub(super) fn give(&mut self, at: HostIndex, resources: Resources) {
        self.change(at, |usage| usage.give(resources));
    }

    fn change(&mut self, at: HostIndex, change: impl FnOnce(&mut Usage)) {
        let host = &mut self.hosts[at as usize];
        let before = *host;
        change(&mut host.usage);
        host.load = host.usage.load();
        let freed = !host.usage.free().fits(before.usage.free());
        for rises in &mut self.rises {
            if freed || score(rises.strategy, host) < score(rises.strategy, &before) {
                let count = &mut rises.counts[at as usize];
                *count += 1;
                rises.log.push((at, *count));
            }
        }
    }
}
