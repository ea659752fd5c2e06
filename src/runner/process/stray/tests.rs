//! Which processes are found, in a `/proc` that the tests write.

use super::*;

#[test]
fn parents_are_read_past_any_name() {
    assert_eq!(parent("7 (a) S 9) Z 3) S 12 7 7"), Some(12));
    assert_eq!(parent("7 (sleep) Z 12 7 7"), None);
    assert_eq!(parent(""), None);
}

#[test]
fn a_process_lives_as_long_as_any_of_its_threads() {
    let stat = |threads| format!("7 (a) Z 12 7 7 0 -1 4227084 95 0 0 0 3 4 0 0 20 0 {threads} 0 51234");
    assert_eq!([1, 2].map(|threads| parent(&stat(threads))), [None, Some(12)]);
}

fn descendants(proc: &Path, root: i32) -> BTreeSet<i32> {
    let mut found = BTreeSet::new();
    visit_descendants(proc, root, |pid| assert!(found.insert(pid)));
    found
}

#[test]
fn descent_goes_over_generations_and_ends_in_rings() {
    let parents = BTreeMap::from([(5, 4), (4, 3), (3, 1), (6, 1), (8, 9), (9, 8)]);
    assert!(descends(&parents, 5, &[3]) && descends(&parents, 3, &[3]));
    assert!(!descends(&parents, 6, &[3]) && !descends(&parents, 8, &[3]));
}

/// Each of 600 shims once read the state of all processes, and nothing else on the machine had its turn for seconds.
#[test]
fn descendants_are_found_without_a_look_at_all_processes_where_the_kernel_lists_children() {
    let proc = tempfile::tempdir().unwrap();
    let write = |path: String, text: String| {
        let path = proc.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    for (pid, parent) in [(3, 1), (4, 3), (5, 4), (6, 1)] {
        write(format!("{pid}/stat"), format!("{pid} (sh) S {parent} 1 1"));
    }
    assert_eq!(descendants(proc.path(), 3), [4, 5].into());

    // The lists name other processes, which shows what was read. 8 has ended, and 9 closes a ring.
    for (pid, thread, list) in [(3, 3, "7 8 "), (7, 7, ""), (7, 70, "9 "), (9, 9, "3 ")] {
        write(format!("{pid}/task/{thread}/children"), list.into());
    }
    assert_eq!(descendants(proc.path(), 3), [7, 8, 9].into());
}

/// What is read of a process below `/proc`.
fn write_process(proc: &Path, (pid, parent): (i32, i32), environ: &str, cmdline: &str, user: u32) {
    let dir = proc.join(pid.to_string());
    fs::create_dir(&dir).unwrap();
    fs::write(dir.join("stat"), format!("{pid} (sh) S {parent} 1 1")).unwrap();
    fs::write(dir.join("environ"), environ).unwrap();
    fs::write(dir.join("cmdline"), cmdline).unwrap();
    fs::write(dir.join("status"), format!("Name:\tsh\nUid:\t{user}\t0\t0\t0\n")).unwrap();
}

fn marked(proc: &Path, mark: &Mark) -> BTreeSet<i32> {
    ProcessScanner::default().fresh(proc, mark).marked(proc, mark)
}

#[test]
fn a_mark_is_whole_entries() {
    let proc = tempfile::tempdir().unwrap();
    let mark = Mark::of_placement(ContainerId(1), PlacementId(2));
    let [container, placement] = mark.entries() else {
        panic!("{mark:?}")
    };
    let environments = [
        format!("A=b\0{placement}\0{container}\0"),
        format!("{container}\0X{placement}\0"),
        format!("{container}\0{placement}2\0"),
        format!("{placement}\0"),
        String::new(),
    ];
    for (pid, environ) in (2..).zip(environments) {
        write_process(proc.path(), (pid, 1), &environ, "", 0);
    }
    assert_eq!(marked(proc.path(), &mark), [2].into());
    assert_eq!(
        marked(proc.path(), &Mark::of_container(ContainerId(1))),
        [2, 3, 4].into()
    );
    assert_eq!(marked(proc.path(), &mark.of_part()), [].into());
    assert!(mark.entries().iter().all(|entry| Mark::is_entry(entry)));
}

#[test]
fn whose_environment_says_nothing_is_known_by_its_user_or_its_command_line() {
    let proc = tempfile::tempdir().unwrap();
    let process = |ids, environ, cmdline, user| write_process(proc.path(), ids, environ, cmdline, user);
    let mark = Mark::of_container(ContainerId(1)).with_users([61_200]);
    let keeper = format!("quorate\0runner-exec\0{}\0", mark.entries()[0]);
    process((2, 1), "", &keeper, 0);
    process((3, 2), "A=b\0", "sh\0", 61_200);
    process((4, 1), "", "sh\0", 61_201);

    // Another runner on this machine may have given this user to an agent of its own.
    let other = "quorate\0runner-exec\0QUORATE_CONTAINER=c-2\0";
    process((5, 1), "", other, 0);
    process((7, 5), "", "sh\0", 61_200);
    // An agent that lost its shim, and says that it has another one.
    process((6, 1), "QUORATE_CONTAINER=c-2\0", other, 61_200);
    process((8, 6), "", "sh\0", 61_200);

    assert_eq!(marked(proc.path(), &mark), [2, 3, 6, 8].into());
    assert_eq!(users(proc.path()), [0, 61_200, 61_201].into());
}

#[test]
fn a_name_that_is_no_text_hides_no_process_of_a_user() {
    let proc = tempfile::tempdir().unwrap();
    write_process(proc.path(), (2, 1), "", "sh\0", 61_200);
    fs::write(proc.path().join("2/status"), b"Name:\t\xff\nUid:\t61200\n").unwrap();
    let mark = Mark::of_container(ContainerId(1)).with_users([61_200]);
    assert_eq!(marked(proc.path(), &mark), [2].into());
}

#[test]
fn the_end_of_the_first_thread_hides_no_mark() {
    let proc = tempfile::tempdir().unwrap();
    write_process(proc.path(), (2, 1), "", "", 0);
    let threads = proc.path().join("2/task");
    fs::create_dir(&threads).unwrap();
    write_process(&threads, (2, 1), "", "", 0);
    write_process(&threads, (3, 1), "QUORATE_LOOK=1\0", "sh\0", 0);
    assert_eq!(marked(proc.path(), &Mark::of_look(1)), [2].into());
}

/// A runner that was told to end once read all processes for each of its 2,000 agents.
#[test]
fn those_who_wait_share_one_census_and_nobody_gets_an_earlier_one() {
    let (proc, censuses) = (tempfile::tempdir().unwrap(), ProcessScanner::default());
    let marks = [1, 2].map(Mark::of_look);
    let fresh = |mark| censuses.fresh(proc.path(), mark);
    write_process(proc.path(), (2, 1), "QUORATE_LOOK=2\0QUORATE_LOOK=3\0", "", 0);
    let under_way = censuses.turn.lock().unwrap();
    let [one, other] = thread::scope(|scope| {
        let waiting = marks.each_ref().map(|mark| scope.spawn(move || fresh(mark)));
        while Arc::strong_count(&censuses.next.lock().unwrap().taken) <= waiting.len() {
            thread::yield_now();
        }
        drop(under_way);
        waiting.map(|thread| thread.join().unwrap())
    });
    assert!(Arc::ptr_eq(&one, &other));
    // It keeps nothing that nobody asked for.
    let kept: Vec<_> = one
        .by_entry
        .iter()
        .map(|(entry, pids)| (entry.as_str(), pids.len()))
        .collect();
    assert_eq!(kept, [("QUORATE_LOOK=1", 0), ("QUORATE_LOOK=2", 1)]);

    write_process(proc.path(), (3, 1), "QUORATE_LOOK=1\0", "", 0);
    assert_eq!(fresh(&marks[0]).carriers(&marks[0]), [3].into());
}
