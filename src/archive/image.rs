//! Reads the archive that `docker save` writes for one image, in the formats of both of Docker's image stores.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write},
    path::{Component, Path, PathBuf},
};

use flate2::{Compression, bufread::MultiGzDecoder, write::GzEncoder};
use serde::Deserialize;
use tar::{Archive, EntryType};

use crate::model::{BlobId, digest::Digest};

/// The largest manifest or configuration.
const MAX_JSON_BYTES: u64 = 4 << 20;

/// The most entries of an archive. Each layer has up to four.
const MAX_ENTRIES: usize = 10_000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Manifest {
    config: PathBuf,
    layers: Option<Vec<PathBuf>>,
}

/// The place of a file in the archive.
#[derive(Debug, Clone, Copy)]
pub struct Extent {
    offset: u64,
    pub bytes: u64,
}

/// An image in an archive on this machine.
#[derive(Debug)]
pub struct SavedImage {
    file: File,
    /// The configuration, as JSON.
    pub config: Vec<u8>,
    /// The layers, the lowest first.
    pub layers: Vec<Extent>,
}

fn invalid(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

fn content(mut file: &File, extent: Extent) -> io::Result<impl Read> {
    file.seek(SeekFrom::Start(extent.offset))?;
    Ok(file.take(extent.bytes))
}

/// The files of an archive. A layer that occurs twice is a link to its first copy.
fn index(mut file: &File) -> io::Result<BTreeMap<PathBuf, Extent>> {
    file.rewind()?;
    let (mut archive, mut files, mut links) = (Archive::new(file), BTreeMap::new(), Vec::new());
    for entry in archive.entries_with_seek()?.take(MAX_ENTRIES) {
        let entry = entry?;
        let path = normalized(&entry.path()?);
        match (entry.header().entry_type(), entry.link_name()?) {
            (EntryType::Regular, _) => {
                let (offset, bytes) = (entry.raw_file_position(), entry.size());
                files.insert(path, Extent { offset, bytes });
            }
            (EntryType::Symlink, Some(target)) => {
                links.push((normalized(&path.join("..").join(target)), path))
            }
            _ => {}
        }
    }
    for (target, path) in links {
        let extent = files.get(&target).copied();
        files.extend(extent.map(|extent| (path, extent)));
    }
    Ok(files)
}

fn normalized(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => plain.push(name),
            Component::ParentDir => _ = plain.pop(),
            _ => {}
        }
    }
    plain
}

impl SavedImage {
    pub fn open(file: File) -> io::Result<Self> {
        let files = index(&file)?;
        let find = |path: &Path| {
            let found = files.get(&normalized(path)).copied();
            found.ok_or_else(|| invalid(format!("{path:?} is missing")))
        };
        let json = |path: &Path| {
            let (extent, mut bytes) = (find(path)?, Vec::new());
            if extent.bytes > MAX_JSON_BYTES {
                return Err(invalid(format!("{path:?} is larger than 4 MiB")));
            }
            content(&file, extent)?.read_to_end(&mut bytes)?;
            Ok(bytes)
        };
        let [manifest]: [Manifest; 1] = serde_json::from_slice(&json(Path::new("manifest.json"))?)?;
        let config = json(&manifest.config)?;
        let layers = manifest.layers.iter().flatten().map(|path| find(path));
        let layers = layers.collect::<io::Result<_>>()?;
        Ok(Self { file, config, layers })
    }

    /// Passes the files of a layer to `search`, and returns its first result with the file's path.
    pub fn find_in_layer<T>(
        &self,
        layer: Extent,
        search: impl Fn(&Path, &mut dyn Read) -> io::Result<Option<T>>,
    ) -> io::Result<Option<(PathBuf, T)>> {
        let mut from = BufReader::with_capacity(256 << 10, content(&self.file, layer)?);
        let plain: Box<dyn Read + '_> = match from.fill_buf()? {
            [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(from)),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(zstd::Decoder::with_buffer(from)?),
            _ => Box::new(from),
        };
        let mut archive = Archive::new(plain);
        for entry in archive.entries()? {
            let mut entry = entry?;
            let path = normalized(&entry.path()?);
            if let Some(found) = search(&path, &mut entry)? {
                return Ok(Some((path, found)));
            }
        }
        Ok(None)
    }

    /// Writes a layer compressed with gzip, which every engine can load. A plain layer must have the SHA-256 `expected`. One
    /// that is compressed already is copied, and only the engine verifies it. `progress` gets the size of each piece read.
    pub fn write_layer(
        &self,
        layer: Extent,
        expected: BlobId,
        mut out: impl Write,
        progress: impl Fn(u64),
    ) -> io::Result<()> {
        let mut from = BufReader::with_capacity(256 << 10, content(&self.file, layer)?);
        let is_compressed = matches!(from.fill_buf()?, [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..]);
        let mut copy = |to: &mut dyn Write| -> io::Result<BlobId> {
            let mut digest = Digest::default();
            loop {
                let piece = from.fill_buf()?;
                let length = piece.len();
                if length == 0 {
                    return Ok(digest.finish().id);
                }
                digest.update(piece);
                to.write_all(piece)?;
                from.consume(length);
                progress(length as u64);
            }
        };
        if is_compressed {
            copy(&mut out)?;
        } else {
            let mut encoder = GzEncoder::new(&mut out, Compression::new(3));
            if copy(&mut encoder)? != expected {
                return Err(invalid("the layer does not match its checksum".into()));
            }
            encoder.finish()?;
        }
        out.flush()
    }
}

#[cfg(test)]
mod tests {
    use flate2::read::GzDecoder;
    use tar::{Builder, Header};

    use super::*;
    use crate::model::digest;

    const GZIPPED: &[u8] = &[0x1f, 0x8b, 1, 2];

    fn saved(manifest: &str) -> io::Result<SavedImage> {
        let mut builder = Builder::new(tempfile::tempfile().unwrap());
        let mut link = Header::new_gnu();
        link.set_entry_type(EntryType::Symlink);
        link.set_size(0);
        builder.append_link(&mut link, "b/layer.tar", "../a/layer.tar")?;
        for (name, content) in [
            ("a/layer.tar", &b"plain"[..]),
            ("blobs/sha256/c", GZIPPED),
            ("c.json", b"{}"),
            ("manifest.json", manifest.as_bytes()),
        ] {
            let mut header = Header::new_gnu();
            header.set_size(content.len() as u64);
            builder.append_data(&mut header, name, content)?;
        }
        SavedImage::open(builder.into_inner()?)
    }

    #[test]
    fn layers_are_found_through_links_verified_and_compressed_once() {
        let image = saved(r#"[{"Config": "c.json", "Layers": ["b/layer.tar", "blobs/sha256/c"]}]"#).unwrap();
        assert_eq!(image.config, b"{}");
        let written = |at: usize, content: &[u8]| {
            let (expected, mut out) = (digest::of(content).unwrap().id, Vec::new());
            let done = image.write_layer(image.layers[at], expected, &mut out, |_| {});
            done.map(|()| out)
        };
        let plain = io::read_to_string(GzDecoder::new(&written(0, b"plain").unwrap()[..]));
        assert_eq!(plain.unwrap(), "plain");
        assert_eq!(written(1, b"").unwrap(), GZIPPED);
        assert!(written(0, b"other").unwrap_err().to_string().contains("checksum"));
    }

    #[test]
    fn a_missing_layer_is_named() {
        let error = saved(r#"[{"Config": "c.json", "Layers": ["gone"]}]"#).unwrap_err();
        assert_eq!(error.to_string(), "\"gone\" is missing");
    }
}
