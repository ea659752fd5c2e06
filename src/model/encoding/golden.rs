//! Bytes that were written once and are read for ever, in files of the tests.
//!
//! `QUORATE_GOLDEN=write` adds what is new, and changes nothing that is there. What stands in the files is never
//! edited: logs, snapshots and other programs of that time look like that.

use std::{collections::BTreeMap, fmt::Debug, fs, path::Path};

use data_encoding::HEXLOWER;
use serde::{Serialize, de::DeserializeOwned};

/// Returns the entries of a file by name, with those of `new` that it lacks. `file` is relative to the folder of the crate under
/// test, which is the working directory of its tests.
pub fn golden(file: &str, new: impl IntoIterator<Item = (String, Vec<u8>)>) -> BTreeMap<String, Vec<u8>> {
    let path = Path::new(file);
    let text = fs::read_to_string(path).unwrap_or_default();
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    let decode = |hex: &str| HEXLOWER.decode(hex.as_bytes()).unwrap();
    let mut all: BTreeMap<_, _> = lines.map(|(name, hex)| (name.to_owned(), decode(hex))).collect();
    let before = all.len();
    for (name, bytes) in new {
        all.entry(name).or_insert(bytes);
    }
    if all.len() > before {
        let write = std::env::var("QUORATE_GOLDEN").is_ok_and(|mode| mode == "write");
        assert!(
            write,
            "run this test with QUORATE_GOLDEN=write to add what is new to {file}"
        );
        let line = |(name, bytes): (&String, &Vec<u8>)| format!("{name} {}\n", HEXLOWER.encode(bytes));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, all.iter().map(line).collect::<String>()).unwrap();
    }
    all
}

/// That values with these names are read as they were written, and written as they were.
pub fn stays<T: Serialize + DeserializeOwned + Debug>(
    file: &str,
    values: impl IntoIterator<Item = (&'static str, T)>,
) {
    let new = values
        .into_iter()
        .map(|(name, value)| (name.to_owned(), postcard::to_vec(&value).unwrap()));
    let new: BTreeMap<_, _> = new.collect();
    for (name, bytes) in golden(file, new.clone()) {
        let read: T = postcard::from_bytes(&bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
        let again = postcard::to_vec(&read).unwrap();
        assert_eq!(HEXLOWER.encode(&again), HEXLOWER.encode(&bytes), "{name}");
        assert_eq!(new.get(&name), Some(&bytes), "{name}: {read:?}");
    }
}
