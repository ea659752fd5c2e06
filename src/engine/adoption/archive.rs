//! The tar archives that the Docker API uses to copy files into and out of containers.

use std::{
    io::{self, Read as _},
    mem,
    path::Path,
    pin::pin,
};

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use tar::{Archive, Builder, EntryType, Header};
use tokio::{fs::File, io::AsyncReadExt as _};
use tokio_util::io::ReaderStream;

const BLOCK: u64 = 512;

/// How much of the program is in memory at a time.
const CHUNK: usize = 256 << 10;

/// The limit for the headers before the content of a downloaded file, including extended attributes.
const HEADERS: usize = 256 << 10;

/// An archive of a few small entries, followed by one program that is streamed from disk.
pub(crate) struct Upload(Builder<Vec<u8>>);

impl Upload {
    pub(crate) fn new() -> Self {
        Self(Builder::new(Vec::new()))
    }

    pub(crate) fn directory(&mut self, name: &str, mode: u32, uid: u32) -> io::Result<()> {
        self.append(name, header(EntryType::Directory, 0, mode, uid), &[])
    }

    /// Adds a world-readable file that belongs to root.
    pub(crate) fn file(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        let header = header(EntryType::Regular, content.len() as u64, 0o644, 0);
        self.append(name, header, content)
    }

    /// Adds a symbolic link.
    pub(super) fn link(&mut self, name: &str, target: &str) -> io::Result<()> {
        let mut header = header(EntryType::Symlink, 0, 0o777, 0);
        self.0
            .append_link(&mut header, name.trim_start_matches('/'), target)
    }

    /// Returns the archive without a program.
    pub(crate) fn into_bytes(self) -> io::Result<Bytes> {
        self.0.into_inner().map(Bytes::from)
    }

    /// Adds `program` as the last entry, and returns the whole archive.
    pub(super) async fn finish(
        mut self,
        name: &str,
        program: &Path,
    ) -> io::Result<impl Stream<Item = io::Result<Bytes>> + Send + use<>> {
        let file = File::open(program).await?;
        let size = file.metadata().await?.len();
        // `Builder` reads synchronously, so it writes only the header of this entry.
        self.append(name, header(EntryType::Regular, size, 0o755, 0), &[])?;
        let start = io::Cursor::new(mem::take(self.0.get_mut()));
        // Zeros fill the last block, and two empty blocks end the archive.
        let end = tokio::io::repeat(0).take(size.next_multiple_of(BLOCK) - size + 2 * BLOCK);
        let archive = tokio::io::AsyncReadExt::chain(start, file.take(size)).chain(end);
        Ok(ReaderStream::with_capacity(archive, CHUNK))
    }

    fn append(&mut self, name: &str, mut header: Header, content: &[u8]) -> io::Result<()> {
        self.0
            .append_data(&mut header, name.trim_start_matches('/'), content)
    }
}

fn header(kind: EntryType, size: u64, mode: u32, uid: u32) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(mode);
    header.set_uid(uid.into());
    header.set_gid(0);
    header
}

/// The first entry of an archive.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum First {
    /// The content of a file, up to the limit.
    File(Vec<u8>),
    /// The target of a symbolic link.
    Link(String),
}

/// Reads the first entry of a downloaded archive, with at most `limit` bytes of its content. Returns `None` if the
/// archive is invalid, or if the entry is neither a file nor a symbolic link.
pub(super) async fn first<E>(
    parts: impl Stream<Item = Result<Bytes, E>>,
    limit: usize,
) -> Result<Option<First>, E> {
    let (mut parts, mut start) = (pin!(parts), Vec::new());
    while start.len() < HEADERS + limit
        && let Some(part) = parts.next().await
    {
        start.extend_from_slice(&part?);
    }
    Ok(parse_first(&start, limit))
}

fn parse_first(start: &[u8], limit: usize) -> Option<First> {
    let mut archive = Archive::new(start);
    let mut entries = archive.entries().ok()?.map_while(Result::ok);
    let mut entry = entries.find(|entry| !entry.header().entry_type().is_pax_global_extensions())?;
    match entry.header().entry_type() {
        EntryType::Regular => {
            let mut content = vec![0; usize::try_from(entry.size()).ok()?.min(limit)];
            entry.read_exact(&mut content).ok()?;
            Some(First::File(content))
        }
        EntryType::Symlink => Some(First::Link(entry.link_name().ok()??.to_str()?.to_owned())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink, process::Command};

    use futures::{TryStreamExt as _, stream};

    use super::*;

    /// Runs the system's `tar`, which is independent of the crate.
    fn tar(dir: &Path, args: &str) -> Vec<u8> {
        let mut tar = Command::new("tar");
        let output = tar.args(args.split(' ')).current_dir(dir).output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        output.stdout
    }

    async fn first_of(archive: &[u8], limit: usize) -> Option<First> {
        let parts = archive.chunks(7).map(Bytes::copy_from_slice);
        first(stream::iter(parts).map(Ok::<_, ()>), limit).await.unwrap()
    }

    #[tokio::test]
    async fn an_archive_is_what_tar_expects() {
        let dir = tempfile::tempdir().unwrap();
        let (program, content) = (dir.path().join("program"), vec![b'q'; 1_000]);
        fs::write(&program, &content).unwrap();
        let mut upload = Upload::new();
        upload.directory("big/", 0o700, 3_000_000_000).unwrap();
        upload.directory("/d/", 0o700, 1234).unwrap();
        upload.file("/d/small", b"{}").unwrap();
        let parts = upload.finish("d/f", &program).await.unwrap();
        let parts: Vec<_> = parts.try_collect().await.unwrap();
        fs::write(dir.path().join("tar"), parts.concat()).unwrap();

        let listed = String::from_utf8(tar(dir.path(), "--numeric-owner -tvf tar")).unwrap();
        let lines: Vec<_> = listed.lines().collect();
        assert!(lines[0].starts_with("drwx------ 3000000000/0 "), "{listed}");
        assert!(lines[1].starts_with("drwx------ 1234/0 "), "{listed}");
        assert!(lines[2].starts_with("-rw-r--r-- 0/0 "), "{listed}");
        assert!(lines[3].starts_with("-rwxr-xr-x 0/0 "), "{listed}");
        assert_eq!(tar(dir.path(), "-xOf tar d/small"), b"{}");
        assert_eq!(tar(dir.path(), "-xOf tar d/f"), content);
    }

    #[tokio::test]
    async fn a_file_is_read_up_to_the_limit_and_other_input_is_no_file() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("f"), [b'x'; 1_000]).unwrap();
        let archive = tar(dir.path(), "-c f");
        let file = |length| Some(First::File(vec![b'x'; length]));
        assert_eq!(first_of(&archive, 4_096).await, file(1_000));
        assert_eq!(first_of(&archive, 10).await, file(10));
        assert_eq!(first_of(&archive[..560], 4_096).await, None);
        assert_eq!(first_of(&tar(dir.path(), "-c ."), 10).await, None);
        assert_eq!(first_of(&[0xff; 2_048], 10).await, None);
        let failing = stream::iter([Err::<Bytes, _>("why")]);
        assert_eq!(first(failing, 10).await, Err("why"));
    }

    #[tokio::test]
    async fn extended_headers_are_applied_and_a_link_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        // The target does not fit into a plain header.
        let target = format!("{}/passwd", "static".repeat(20));
        symlink(&target, dir.path().join("link")).unwrap();
        fs::write(dir.path().join("f"), "abc").unwrap();
        let create = |name| {
            tar(
                dir.path(),
                &format!("-c --format=pax --pax-option=comment=global {name}"),
            )
        };
        assert_eq!(
            first_of(&create("f"), 100).await,
            Some(First::File(b"abc".into()))
        );
        assert_eq!(first_of(&create("link"), 100).await, Some(First::Link(target)));
    }

    #[tokio::test]
    async fn an_endless_download_is_cut_off() {
        let mut extension = header(EntryType::XHeader, 1 << 30, 0, 0);
        extension.set_cksum();
        let blocks = stream::repeat(Bytes::copy_from_slice(extension.as_bytes()));
        assert_eq!(first(blocks.map(Ok::<_, ()>), 100).await, Ok(None));
    }
}
