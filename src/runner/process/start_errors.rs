//! Explains why an existing program fails to start, in a message that the user can act on.
//!
//! The kernel reports `No such file or directory` for a script whose interpreter is missing, and for a program that was built
//! for another C library than the container's. The name of the missing file is found at the start of the program.

use std::{fs::File, io, io::Read, path::Path};

use nix::errno::Errno;

/// Bytes of a program that are looked at: its headers and, as linkers have it, the name of its loader.
const HEAD: u64 = 4096;

/// Why `error` came of running `program`.
pub(crate) fn why(program: &Path, error: &io::Error) -> String {
    let missing = error.kind() == io::ErrorKind::NotFound;
    let foreign = error.raw_os_error() == Some(Errno::ENOEXEC as i32);
    let mut head = Vec::new();
    let read = File::open(program).and_then(|file| file.take(HEAD).read_to_end(&mut head));
    match read {
        Ok(_) if missing => missing_part(&head),
        Ok(_) if foreign => foreign_form(&head).to_owned(),
        _ => error.to_string(),
    }
}

fn missing_part(head: &[u8]) -> String {
    if let Some(interpreter) = interpreter(head) {
        return match interpreter.strip_suffix('\r') {
            Some(_) => {
                "its first line ends with a carriage return, as on Windows: save it with Unix line endings"
                    .to_owned()
            }
            None => format!("the interpreter {interpreter} in its `#!` line does not exist"),
        };
    }
    match loader(head) {
        Some(loader) => {
            format!(
                "its loader {loader} does not exist: it was built for another C library than this container's"
            )
        }
        None => "a file that it needs to run does not exist".to_owned(),
    }
}

fn foreign_form(head: &[u8]) -> &'static str {
    match head {
        [0xef, 0xbb, 0xbf, b'#', b'!', ..] => {
            "it starts with a byte order mark instead of `#!`: save it without the mark"
        }
        [0x7f, b'E', b'L', b'F', ..] => "it was built for another CPU architecture",
        _ => "it is neither a binary nor a script that starts with `#!` and the path of its interpreter",
    }
}

/// What a script's first line names.
fn interpreter(head: &[u8]) -> Option<String> {
    let line = head.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let line = String::from_utf8_lossy(line);
    let words = line.split([' ', '\t']).find(|word| !word.is_empty());
    words.map(str::to_owned)
}

/// What the header `PT_INTERP` of an ELF program of 64 bits names.
fn loader(head: &[u8]) -> Option<String> {
    const INTERP: [u8; 4] = 3_u32.to_le_bytes();
    // 64 bits, little-endian.
    head.strip_prefix(b"\x7fELF\x02\x01")?;
    let number = |at: usize, bytes: usize| {
        let field = head.get(at..at.checked_add(bytes)?)?;
        let mut digits = field.iter().rev();
        digits.try_fold(0_usize, |sum, byte| {
            sum.checked_mul(256)?.checked_add((*byte).into())
        })
    };
    let (first, size, count) = (number(32, 8)?, number(54, 2)?, number(56, 2)?);
    let mut headers = (0..count).map_while(|n| first.checked_add(n * size));
    let header = headers.find(|at| head.get(*at..).is_some_and(|header| header.starts_with(&INTERP)))?;
    let name = head.get(number(header.checked_add(8)?, 8)?..)?;
    let name = name.split(|byte| *byte == 0).next()?;
    Some(String::from_utf8_lossy(name).into_owned())
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt, process::Command};

    use super::*;

    /// Tries to run a file that consists of these bytes.
    fn tried(bytes: &[u8]) -> String {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("program");
        fs::write(&file, bytes).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        why(&file, &Command::new(&file).spawn().unwrap_err())
    }

    #[test]
    fn a_missing_interpreter_is_not_a_missing_program() {
        for (script, words) in [
            (
                "#!/no/such/python -u\nprint()",
                "the interpreter /no/such/python in its",
            ),
            ("#! /no/such/python", "the interpreter /no/such/python in its"),
            ("#!/bin/sh\r\ntrue\r\n", "carriage return"),
        ] {
            let why = tried(script.as_bytes());
            assert!(why.contains(words), "{script:?}: {why}");
        }
        let gone = io::Error::from_raw_os_error(Errno::ENOENT as i32);
        assert_eq!(why(Path::new("/no/such/file"), &gone), gone.to_string());
    }

    #[test]
    fn a_program_for_another_c_library_names_its_loader() {
        let mut elf = vec![0; 64 + 2 * 56];
        elf[..6].copy_from_slice(b"\x7fELF\x02\x01");
        let mut put = |at: usize, bytes: &[u8]| elf[at..at + bytes.len()].copy_from_slice(bytes);
        put(32, &64_u64.to_le_bytes());
        put(54, &56_u16.to_le_bytes());
        put(56, &2_u16.to_le_bytes());
        // The second header, and where its text stands.
        put(64 + 56, &3_u32.to_le_bytes());
        put(64 + 56 + 8, &(64 + 2 * 56_u64).to_le_bytes());
        elf.extend(b"/lib64/ld-other.so.2\0more");
        assert_eq!(loader(&elf).as_deref(), Some("/lib64/ld-other.so.2"));
        assert!(missing_part(&elf).contains("another C library"));
        // Cut anywhere, or with nonsense for a place, it says less and does not fail.
        for cut in 0..64 + 2 * 56 {
            loader(&elf[..cut]);
        }
        elf[64 + 56 + 8..][..8].fill(0xff);
        assert_eq!(loader(&elf), None);
    }

    #[test]
    fn what_is_no_program_is_told_what_one_is() {
        for (bytes, words) in [
            (&b"echo hello\n"[..], "starts with `#!`"),
            (b"\xef\xbb\xbf#!/bin/sh\n", "byte order mark"),
            (b"\x7fELF\x01\x02nonsense", "another CPU architecture"),
        ] {
            assert!(foreign_form(bytes).contains(words), "{words}");
        }
    }
}
