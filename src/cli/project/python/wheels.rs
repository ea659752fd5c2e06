//! Inspects installed packages: where each came from, and whether it can run on the target.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Component, Path, PathBuf},
};

use reqwest::Url;

use super::{
    requirements::normalized,
    target::{Libc, Target},
};

/// How much of a library is searched for the names of its symbols, which a linker puts near the start.
const SEARCHED_BYTES: u64 = 16 << 20;

/// The oldest glibc that a target can have.
const OLDEST_GLIBC: u32 = 17;

/// An installed package.
#[derive(Debug)]
pub(super) struct Wheel {
    /// Its `.dist-info` directory.
    pub info: PathBuf,
    pub name: String,
    pub version: String,
    /// Such as `any` or `manylinux_2_17_x86_64`.
    pub platforms: Vec<String>,
    /// The local directory that it was built from.
    pub folder: Option<PathBuf>,
    /// `None` if it came from an index.
    url: Option<String>,
}

impl Wheel {
    /// The packages in a site-packages directory, by name.
    pub(super) fn all(site: &Path) -> io::Result<Vec<Self>> {
        let mut wheels = Vec::new();
        for entry in fs::read_dir(site)? {
            let info = entry?.path();
            if info.extension().is_some_and(|extension| extension == "dist-info") {
                wheels.push(Self::read(info)?);
            }
        }
        wheels.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(wheels)
    }

    fn read(info: PathBuf) -> io::Result<Self> {
        let first = |name| {
            io::Result::Ok(
                headers(&info.join("METADATA"), name)?
                    .into_iter()
                    .next()
                    .unwrap_or_default(),
            )
        };
        let tags = headers(&info.join("WHEEL"), "Tag:")?;
        let platforms = tags.iter().filter_map(|tag| tag.rsplit('-').next());
        // PEP 610.
        let origin = fs::read(info.join("direct_url.json")).unwrap_or_default();
        let origin: serde_json::Value = serde_json::from_slice(&origin).unwrap_or_default();
        let url = origin["url"].as_str();
        let folder = url.filter(|_| origin["dir_info"].is_object());
        Ok(Self {
            name: normalized(&first("Name:")?),
            version: first("Version:")?,
            platforms: platforms
                .flat_map(|set| set.split('.'))
                .map(str::to_owned)
                .collect(),
            folder: folder.and_then(|url| Url::parse(url).ok()?.to_file_path().ok()?.canonicalize().ok()),
            url: url.map(str::to_owned),
            info,
        })
    }

    /// Whether this machine may have compiled it. `builds` says whether the installer could build packages of an index.
    pub(super) fn may_be_built(&self, builds: bool) -> bool {
        self.url.as_ref().map_or(builds, |url| !url.ends_with(".whl"))
    }

    /// Whether its tags make no promise about the C library, as after a build on this machine.
    pub(super) fn is_unaudited(&self) -> bool {
        self.platforms.iter().all(|tag| tag.starts_with("linux_"))
    }

    /// Its files, relative to site-packages, without its metadata and scripts.
    fn files(&self) -> io::Result<Vec<PathBuf>> {
        let record = fs::read_to_string(self.info.join("RECORD"))?;
        let paths = record.lines().filter_map(|line| line.rsplitn(3, ',').nth(2));
        let paths = paths.map(|path| PathBuf::from(path.trim_matches('"')));
        let is_inside = |path: &PathBuf| path.components().all(|part| matches!(part, Component::Normal(_)));
        let info = self.info.file_name().unwrap_or_default();
        Ok(paths
            .filter(|path| is_inside(path) && !path.starts_with(info) && !path.starts_with("bin"))
            .collect())
    }

    /// Says why the package cannot run on the target. Replaces a tag such as `linux_x86_64` by what its libraries really need.
    pub(super) fn audit(&mut self, site: &Path, target: &Target) -> io::Result<Option<String>> {
        if self.is_unaudited()
            && let Some(arch) = self.platforms.first().and_then(|tag| tag.strip_prefix("linux_"))
        {
            let (mut needed, mut pythons) = (None, Vec::new());
            for file in self.files()? {
                let name = file.to_string_lossy();
                let abi = name.split_once(".cpython-3").filter(|_| name.ends_with(".so"));
                pythons.extend(abi.and_then(|(_, rest)| rest.split('-').next()?.parse::<u32>().ok()));
                needed = needed.max(libc_of(&site.join(&file))?);
            }
            if let Some(minor) = pythons.first().filter(|_| !pythons.contains(&target.python.0)) {
                return Ok(Some(format!("Python 3.{minor}")));
            }
            self.platforms = vec![
                match needed.unwrap_or(target.libc.min(Libc::Glibc(OLDEST_GLIBC))) {
                    Libc::Musl => format!("musllinux_1_2_{arch}"),
                    Libc::Glibc(minor) => format!("manylinux_2_{}_{arch}", minor.max(OLDEST_GLIBC)),
                },
            ];
        }
        Ok((!target.runs(&self.platforms)).then(|| self.platforms.join(", ")))
    }

    /// Removes the modules of the project's own package if its code bundle has all of them, so that an edit does not change the
    /// dependencies. Its metadata and scripts stay.
    pub(super) fn leave_to_code(&mut self, site: &Path, root: &Path) -> io::Result<()> {
        let files = self.files()?;
        if !files
            .iter()
            .all(|file| root.join(file).exists() || root.join("src").join(file).exists())
        {
            return Ok(());
        }
        for file in &files {
            fs::remove_file(site.join(file))?;
            for dir in file.ancestors().skip(1).filter(|dir| !dir.as_os_str().is_empty()) {
                // This fails while the directory has other files.
                let _ = fs::remove_dir(site.join(dir));
            }
        }
        self.folder = None;
        fs::write(self.info.join("RECORD"), "")
    }
}

/// The C library that an ELF file is linked against, with the newest version of glibc that a symbol needs.
fn libc_of(path: &Path) -> io::Result<Option<Libc>> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    file.by_ref().take(4).read_to_end(&mut bytes)?;
    if bytes != b"\x7fELF" {
        return Ok(None);
    }
    file.take(SEARCHED_BYTES).read_to_end(&mut bytes)?;
    let named = bytes.split(|byte| *byte == 0).filter_map(|name| {
        let Some(version) = name.strip_prefix(b"GLIBC_2.") else {
            return name.starts_with(b"libc.musl-").then_some(Libc::Musl);
        };
        let minor = str::from_utf8(version).ok()?.split('.').next()?;
        minor.parse().ok().map(Libc::Glibc)
    });
    Ok(named.max())
}

/// The values of a header in a metadata file.
pub(super) fn headers(path: &Path, name: &str) -> io::Result<Vec<String>> {
    let bytes = fs::read(path)?;
    let text = String::from_utf8_lossy(&bytes);
    let values = text.lines().filter_map(|line| line.strip_prefix(name));
    Ok(values.map(|value| value.trim().to_owned()).collect())
}
