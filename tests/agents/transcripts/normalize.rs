//! Replaces what differs from run to run with placeholders: ids, times, sizes, counters and the padding of columns.

/// The columns whose cells depend on the machine or the moment.
const VARIABLE_COLUMNS: &str = "AGE,APPLIED,CERT ENDS,CLOCK,CPU,DISK FREE,EPOCH,MEMORY,REPLACED,VERSION";

/// The words that are followed by a number which varies.
const COUNTERS: [&str; 5] = ["epoch", "process", "revision", "term", "version"];

pub fn output(text: &str) -> String {
    let (mut result, mut head, mut has_states) = (String::new(), Vec::new(), false);
    for line in text.lines().map(str::trim_end) {
        let cells = Vec::from_iter(line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()));
        let line = if cells.len() > 1 && !line.contains(char::is_lowercase) && head.is_empty() {
            head = cells;
            head.join("  ")
        } else if !head.is_empty() && cells.len() > 1 {
            let row = cells.iter().zip(&head).map(|(text, column)| cell(column, text));
            Vec::from_iter(row).join("  ")
        } else if line.starts_with("waiting for broken to run") {
            // Polling may or may not see that replica before it crashes.
            continue;
        } else if after_replica(line).is_some_and(|rest| !rest.starts_with('|')) {
            // Polling sees a different selection of states each time.
            if std::mem::replace(&mut has_states, true) {
                continue;
            }
            "[replica states]".to_owned()
        } else {
            head.clear();
            words(line)
        };
        result += &line;
        result.push('\n');
    }
    result
}

/// Removes the lines that a healthy deployment prints only if it is slow.
pub fn without_details(text: &str) -> String {
    let is_detail = |line: &str| after_replica(line).is_some() || line.contains("is on probation");
    text.split_inclusive('\n')
        .filter(|line| !is_detail(line))
        .collect()
}

/// The rest of a line that starts with a replica, such as `web/1`.
fn after_replica(line: &str) -> Option<&str> {
    let (first, rest) = line.split_once(' ')?;
    is_number(first.split_once('/')?.1).then_some(rest)
}

fn cell(column: &str, text: &str) -> String {
    if VARIABLE_COLUMNS.split(',').any(|variable| variable == column) {
        return "[..]".to_owned();
    }
    // The later clauses of a reason describe the machine and the latest save.
    words(text.split("; ").next().unwrap())
}

fn is_number(word: &str) -> bool {
    word.starts_with(|one: char| one.is_ascii_digit()) && word.parse::<f64>().is_ok()
}

/// Whether a word is an object's id, such as `a-4k2c5ysdxnqhe`, or a digest.
fn is_id(word: &str) -> bool {
    let is_digest = word.len() >= 12 && word.chars().all(|one| one.is_ascii_hexdigit());
    is_digest
        || word
            .split_once('-')
            .is_some_and(|(kind, rest)| (kind.len(), rest.len()) == (1, 13))
}

fn words(line: &str) -> String {
    let all = Vec::from_iter(line.split(' '));
    let bare = |at: usize| {
        all.get(at)
            .map_or("", |word| word.trim_matches(|one: char| !one.is_alphanumeric()))
    };
    let replaced = all.iter().enumerate().map(|(at, whole)| {
        let (before, word, after) = (at.checked_sub(1).map_or("", bare), bare(at), bare(at + 1));
        let is_measure = ["s", "ms", "B", "KiB", "MiB", "GiB"].contains(&after);
        if is_id(word) {
            whole.replace(word, "[id]")
        } else if is_number(word) && (is_measure || COUNTERS.contains(&before)) {
            whole.replace(word, "[n]")
        } else {
            (*whole).to_owned()
        }
    });
    Vec::from_iter(replaced).join(" ")
}

#[test]
fn only_what_varies_is_replaced() {
    let text = " NAME   AGE  REASON\n web    12s  running as process 81; saved 2s ago\n\n\
                web/1 pending: soon\nweb/1 | took 3 tries\nweb/1 running: now\n\
                uploaded code 0123456789ab (217 B)\nagent web was deployed in 2.1 s (generation 1)";
    let expected = "NAME  AGE  REASON\nweb  [..]  running as process [n]\n\n\
                    [replica states]\nweb/1 | took 3 tries\n\
                    uploaded code [id] ([n] B)\nagent web was deployed in [n] s (generation 1)\n";
    assert_eq!(output(text), expected);
}
