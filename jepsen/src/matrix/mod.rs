//! Every fault set with every workload, one run after the other, and a table at the end.

mod sets;

use anyhow::{Context, Error, Result, ensure};
use comfy_table::{Table, presets::ASCII_MARKDOWN};

use self::sets::{Set, sets};
use crate::machine::Machine;
use crate::nemesis::Plan;
use crate::options::{MatrixOptions, RunOptions};
use crate::run::{Outcome, run};

/// The sets that the options select.
fn selected(options: &MatrixOptions) -> Vec<Set> {
    let matching = sets().into_iter().filter(|set| {
        let asked =
            options.only.is_empty() || options.only.iter().any(|part| set.name.contains(part.as_str()));
        asked && (set.is_quick || !options.quick)
    });
    let (shard, shards) = options.shard;
    matching.skip(shard - 1).step_by(shards).collect()
}

/// Seconds of a run, unless told otherwise.
const TIME: u64 = 60;
const QUICK_TIME: u64 = 15;

/// Runs the matrix; whether all of it passed.
///
/// # Errors
/// No fault set is left, or the table cannot be written. A run that could not be carried out is a row that says so, and
/// the others go on.
pub async fn matrix(options: &MatrixOptions, machine: &Machine) -> Result<bool> {
    let sets = selected(options);
    ensure!(
        !sets.is_empty(),
        "no fault set has such a name, or the shard is empty"
    );
    std::fs::create_dir_all(&options.store)
        .with_context(|| format!("cannot create {}", options.store.display()))?;
    let time = options
        .time
        .unwrap_or(if options.quick { QUICK_TIME } else { TIME });
    let mut rows = Vec::new();
    for set in &sets {
        let name = set.name.as_str();
        let nemesis: Vec<_> = set.faults.iter().map(|fault| (*fault).to_owned()).collect();
        if let Err(why) = Plan::of(&nemesis, &|tools| machine.lacks(tools)) {
            eprintln!("left out {name}: {why:#}");
            rows.push((name, Row::LeftOut(why)));
            continue;
        }
        let one = RunOptions {
            workload: set.workloads.split(',').map(str::to_owned).collect(),
            nemesis,
            time,
            rate: options.rate,
            strikes: None,
            until_wrong: false,
            stay: None,
            nodes: 3,
            seed: None,
            set: Vec::new(),
            network: options.network,
            planted: None,
            binary: options.binary.clone(),
            static_binary: options.static_binary.clone(),
            store: options.store.clone(),
        };
        rows.push((name, Row::Run(run(&one, machine).await)));
    }
    let left_out = rows
        .iter()
        .filter(|(_, row)| matches!(row, Row::LeftOut(_)))
        .count();
    ensure!(left_out < rows.len(), "nothing of it can be done on this machine");
    let (table, passed) = table(&rows);
    println!("\n{table}");
    let passed_word = if passed { "all passed" } else { "NOT all passed" };
    let ran = rows.len() - left_out;
    let network = machine.network();
    let told =
        format!("{passed_word}: {ran} fault sets, {time} s each, {left_out} left out; network: {network}");
    println!("{told}");
    std::fs::write(options.store.join("matrix.md"), format!("{table}\n\n{told}\n"))
        .context("the table cannot be written")?;
    Ok(passed)
}

/// What came of a fault set.
enum Row {
    Run(Result<Outcome>),
    /// This machine can't do it.
    LeftOut(Error),
}

fn table(rows: &[(&str, Row)]) -> (Table, bool) {
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN);
    table.set_header([
        "fault set",
        "verdict",
        "faults",
        "ok/s",
        "recovery",
        "what did not hold",
    ]);
    let mut passed = true;
    for (name, row) in rows {
        let cells = match row {
            Row::Run(Ok(outcome)) => {
                passed &= outcome.passed;
                cells(outcome)
            }
            Row::Run(Err(error)) => {
                passed = false;
                not_run("could not be run", error)
            }
            Row::LeftOut(why) => not_run("left out", why),
        };
        table.add_row(std::iter::once((*name).to_owned()).chain(cells));
    }
    (table, passed)
}

fn not_run(verdict: &str, why: &Error) -> [String; 5] {
    let mut cells = [const { String::new() }; 5];
    cells[0] = verdict.to_owned();
    cells[4] = format!("{why:#}");
    cells
}

fn cells(outcome: &Outcome) -> [String; 5] {
    let rate = outcome
        .verdicts
        .iter()
        .find_map(|verdict| verdict.data.get("ok_a_second")?.as_f64());
    let slowest = outcome
        .strikes
        .iter()
        .filter_map(|strike| strike.recovered_in)
        .chain(outcome.recovered_in)
        .max();
    let wrong: Vec<_> = outcome
        .verdicts
        .iter()
        .filter(|verdict| !verdict.passes())
        .map(|verdict| verdict.checker.clone())
        .collect();
    [
        if outcome.passed { "pass" } else { "FAIL" }.to_owned(),
        outcome.strikes.len().to_string(),
        rate.map_or_else(String::new, |rate| format!("{rate:.0}")),
        slowest.map_or_else(String::new, |slowest| format!("{:.1} s", slowest.as_secs_f64())),
        wrong.join(", "),
    ]
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::options::{Options, Verb};
    use crate::workload::{AVAILABILITY, BANK, FILES, FILES_LINK, FILES_SYNC, JOBS};

    #[test]
    fn each_set_is_in_exactly_one_shard() {
        let parse = |shard| Options::try_parse_from(["jepsen", "matrix", "--shard", shard]);
        let shards = ["1/3", "2/3", "3/3"].map(|shard| match parse(shard).unwrap().verb {
            Verb::Matrix(options) => selected(&options),
            _ => unreachable!(),
        });
        for set in sets() {
            let found = shards.iter().flatten().filter(|one| one.name == set.name);
            assert_eq!(found.count(), 1, "{}", set.name);
        }
        for invalid in ["0/3", "4/3", "1/0", "1", "a/b"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }

    #[tokio::test]
    async fn the_table_is_written_even_if_no_run_starts() {
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path().join("new");
        let line = format!(
            "jepsen matrix --quick --network loopback --binary {0}/missing --store {0}/new",
            dir.path().display()
        );
        let Verb::Matrix(options) = Options::parse_from(line.split(' ')).verb else {
            unreachable!()
        };
        let machine = Machine::find(options.network, None).await.unwrap();
        assert!(!matrix(&options, &machine).await.unwrap());
        let table = std::fs::read_to_string(store.join("matrix.md")).unwrap();
        assert!(table.contains("NOT all passed"), "{table}");
    }

    /// Otherwise it would be left out, as what a machine can't do is.
    #[test]
    fn every_fault_set_is_made_of_faults_there_are() {
        for Set { name, faults, .. } in sets() {
            let nemesis: Vec<_> = faults.iter().map(|fault| (*fault).to_owned()).collect();
            assert!(Plan::of(&nemesis, &|_| None).is_ok(), "{name}");
        }
    }

    #[test]
    fn the_bank_runs_once_under_every_fault_set_and_once_in_the_quick_matrix() {
        let (bank, others): (Vec<_>, Vec<_>) = sets().into_iter().partition(|set| set.workloads == BANK);
        for other in others.iter().filter(|set| {
            ![AVAILABILITY, FILES, FILES_SYNC, FILES_LINK].contains(&set.workloads)
                && !set.workloads.starts_with(JOBS)
        }) {
            let runs = bank.iter().filter(|set| set.faults == other.faults).count();
            assert_eq!(runs, 1, "{}", other.name);
        }
        assert_eq!(bank.iter().filter(|set| set.is_quick).count(), 1);
    }

    #[test]
    fn files_has_the_same_fault_sets_with_and_without_sync() {
        let faults = |workload| {
            let of_workload = sets().into_iter().filter(move |set| set.workloads == workload);
            of_workload.map(|set| set.faults).collect::<Vec<_>>()
        };
        assert_eq!(faults(FILES), faults(FILES_SYNC));
        assert!(
            faults(FILES_SYNC)
                .iter()
                .any(|faults| faults.contains(&"host-power-all"))
        );
    }

    #[test]
    fn what_was_left_out_is_in_the_table_and_no_failure() {
        let left_out = [("lossy links", Row::LeftOut(anyhow::anyhow!("no packets")))];
        let (shown, passed) = table(&left_out);
        assert!(passed && shown.to_string().contains("no packets"), "{shown}");
        let broken = [("lossy links", Row::Run(Err(anyhow::anyhow!("no packets"))))];
        assert!(!table(&broken).1);
    }
}
