//! Tells logs, caches and temporary files from data, by their paths.

const DIRECTORIES: [&str; 5] = ["log", "logs", "tmp", "temp", "staticfiles"];
const EXTENSIONS: [&str; 7] = ["log", "pid", "lock", "tmp", "pyc", "egg-info", "tsbuildinfo"];
const NAME_PREFIXES: [&str; 3] = ["nohup.out", "celerybeat-schedule", ".langchain.db"];

/// Whether a file is a log, a cache or something else that its program can do without.
pub fn is_scratch(path: &str) -> bool {
    let path = path.to_ascii_lowercase();
    let (dir, name) = path.rsplit_once('/').unwrap_or(("", &path));
    // LevelDB and RocksDB keep their latest writes in `NUMBER.log`.
    let is_journal = name
        .strip_suffix(".log")
        .is_some_and(|stem| stem.len() >= 6 && stem.starts_with('0') && stem.parse::<u64>().is_ok());
    let mut words = path.split(|one: char| !one.is_ascii_alphabetic());
    let mut extensions = path.split('/').flat_map(|part| part.split('.').skip(1));
    words.any(|word| word.ends_with("cache") || word == "caches")
        || dir.split('/').any(|part| DIRECTORIES.contains(&part))
        || !is_journal && extensions.any(|end| EXTENSIONS.contains(&end))
        || NAME_PREFIXES.iter().any(|start| name.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_logs_caches_and_temporary_files_are_scratch() {
        let scratch = "./http_cache.sqlite /app/.mypy_cache/a __pycache__/a logs/today data/app.log.1 nohup.out 20270105.log \
            var/cache/a.db a.egg-info/PKG-INFO staticfiles/media/a.js celerybeat-schedule.db .langchain.db";
        let data = ".chat.sqlite app.db blog.sqlite3-wal log.db .data/a uploads/a.png notes store/000003.log";
        for (paths, expected) in [(scratch, true), (data, false)] {
            for path in paths.split_whitespace() {
                assert_eq!(is_scratch(path), expected, "{path}");
            }
        }
    }
}
