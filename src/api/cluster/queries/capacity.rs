//! The total capacity of some containers, with each machine counted once.
//!
//! A container without limits reports all cores and all memory of its machine, so a plain sum would count the machine once for
//! each of its containers.

use std::collections::BTreeMap;

use crate::{
    model::{Container, Domain, Resources},
    state::State,
};

/// The containers of one machine.
#[derive(Default)]
struct Machine {
    sum: Resources,
    /// The most that any of them has seen of the machine, or offers by itself.
    cpu_millis: u64,
    memory_bytes: u64,
    /// Whether one of them has no CPU quota. The others do not see how many cores the machine has.
    shows_cores: bool,
}

impl Machine {
    fn add(&mut self, container: &Container) {
        let (own, host) = (container.capacity(), container.assessment.as_ref());
        self.sum = self.sum.plus(own);
        let cores = host.map_or(0, |host| u64::from(host.cpus) * 1000);
        self.cpu_millis = self.cpu_millis.max(own.cpu_millis).max(cores);
        let memory = host.map_or(0, |host| host.memory_bytes);
        self.memory_bytes = self.memory_bytes.max(own.memory_bytes).max(memory);
        self.shows_cores |= host.is_none_or(|host| host.cpu_limit_millis.is_none());
    }

    fn capacity(&self) -> Resources {
        let cores = if self.shows_cores {
            self.cpu_millis
        } else {
            u64::MAX
        };
        Resources {
            cpu_millis: self.sum.cpu_millis.min(cores),
            memory_bytes: self.sum.memory_bytes.min(self.memory_bytes),
            gpus: self.sum.gpus,
        }
    }
}

pub(super) fn total<'a>(state: &'a State, containers: impl Iterator<Item = &'a Container>) -> Resources {
    let mut machines = BTreeMap::<_, Machine>::new();
    for container in containers {
        // A worker has the machine's configured name, and the containers on its engine may only know the boot id.
        let engine = container.engine.as_ref().map(|place| place.engine);
        let worker = engine.and_then(|engine| state.worker_of(engine));
        let machine = Domain::machine_of(worker.map_or(container, |worker| &**worker));
        machines.entry(machine).or_default().add(container);
    }
    let each = machines.values().map(Machine::capacity);
    each.fold(Resources::default(), |sum, one| sum.plus(one))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{model::HostInfo, state::fixture::StateFixture};

    const GIB: u64 = 1 << 30;

    /// The cores and GiB of containers on machines with 2 cores and 8 GiB. Each has a machine's name, and perhaps those limits.
    fn total_of(containers: &[(&str, Option<(u64, u64)>)]) -> (u64, u64) {
        let fixture = StateFixture::with_containers(containers.len() as u64);
        let all: Vec<Container> = (1..)
            .zip(containers)
            .map(|(id, (machine, limits))| {
                let (cores, gib) = limits.unwrap_or((2, 8));
                let mut container = Container::clone(fixture.container(id));
                container.resources.cpu_millis = cores * 1000;
                container.resources.memory_bytes = gib * GIB;
                let host = HostInfo {
                    cpus: u32::try_from(cores).unwrap(),
                    cpu_limit_millis: limits.map(|_| cores * 1000),
                    memory_bytes: 8 * GIB,
                    machine: Some((*machine).to_owned()),
                    ..HostInfo::default()
                };
                container.assessment = Some(host.into());
                container
            })
            .collect();
        let sum = total(&fixture.state, all.iter());
        (sum.cpu_millis / 1000, sum.memory_bytes / GIB)
    }

    #[test]
    fn a_machine_counts_once() {
        assert_eq!(total_of(&[("a", None), ("a", None), ("a", None)]), (2, 8));
        assert_eq!(total_of(&[("a", None), ("a", None), ("b", None)]), (4, 16));
        assert_eq!(total_of(&[("a", None), ("a", Some((1, 2)))]), (2, 8));
    }

    #[test]
    fn limits_add_up_within_their_machine() {
        assert_eq!(total_of(&[("a", Some((1, 2))), ("a", Some((1, 2)))]), (2, 4));
        assert_eq!(total_of(&[("a", Some((1, 6))), ("a", Some((1, 6)))]), (2, 8));
    }
}
