//! Whether a process runs under `nohup`.

/// Whether a process ignores SIGHUP, given the text of its `/proc/<pid>/status`. SIGHUP is the lowest bit of the mask `SigIgn`.
pub fn is_ignored(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.is_some_and(|mask| {
        mask.trim_end()
            .ends_with(['1', '3', '5', '7', '9', 'b', 'd', 'f'])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nohup_is_seen_in_the_mask_of_ignored_signals() {
        let status =
            |mask| format!("Name:\tquorate\nSigBlk:\t0000000000000001\nSigIgn:\t{mask}\nSigCgt:\t01\n");
        for (mask, ignored) in [
            ("0000000000000001", true),
            ("0000000000001007", true),
            ("0000000000001000", false),
            ("000000000000000e", false),
        ] {
            assert_eq!(is_ignored(&status(mask)), ignored, "{mask}");
        }
        assert!(!is_ignored(""));
    }
}
