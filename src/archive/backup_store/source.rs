//! Finds the backup to restore or inspect: a file, or the newest one in a directory or a bucket. It needs no cluster.

use std::{
    fs::{self, File},
    io::{self, Seek, Write},
    os::fd::AsRawFd,
    path::{Path, PathBuf},
};

use super::{
    Bucket, S3Access, S3Error, directory,
    names::{self, BackupName},
};
use crate::security::files;

/// The most clusters that a message lists.
const MAX_LISTED: usize = 10;

/// Why no backup was found.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error("{0}")]
    Usage(&'static str),
    #[error(transparent)]
    S3(#[from] S3Error),
    #[error("cannot list {}", .0.display())]
    Directory(PathBuf, #[source] io::Error),
    #[error("cannot download the backup to {}", .0.display())]
    Download(PathBuf, #[source] io::Error),
    #[error("{0} has no scheduled backup{1}: check the location, or name the file itself")]
    Empty(String, String),
    #[error("{0} has backups of several clusters: name the file itself; their newest are {1}")]
    Ambiguous(String, String),
}

/// A backup that can be read as a local file.
pub struct Source {
    /// The path to read. For a download, it is valid only on Linux, and while this value lives.
    pub path: PathBuf,
    /// The path or URL to show.
    pub name: String,
    download: Option<File>,
}

impl Source {
    /// Finds the backup at `place`, which is a path or an S3 URL. `cluster` restricts the choice among several. A download goes
    /// to a file without a name in `scratch`, so that nothing is left if the process dies. It may block.
    pub async fn find(
        place: &Path,
        cluster: Option<&str>,
        scratch: &Path,
        progress: impl Fn(&str),
    ) -> Result<Self, SourceError> {
        if let Some(url) = place.to_str().filter(|text| text.contains("://")) {
            return Box::pin(Self::download(url, cluster, scratch, progress)).await;
        }
        let mut path = place.to_owned();
        if place.is_dir() {
            let all = directory::list(place).await;
            let all = all.map_err(|error| SourceError::Directory(place.to_owned(), error))?;
            path.push(choose(all, cluster, place.display().to_string(), &progress)?);
            progress(&format!("using {}", path.display()));
        }
        Ok(Self {
            name: path.display().to_string(),
            path,
            download: None,
        })
    }

    /// Opens the backup, on any system.
    pub fn open(&self) -> io::Result<File> {
        match &self.download {
            Some(file) => file.try_clone().and_then(|mut file| file.rewind().map(|()| file)),
            None => File::open(&self.path),
        }
    }

    async fn download(
        url: &str,
        cluster: Option<&str>,
        scratch: &Path,
        progress: impl Fn(&str),
    ) -> Result<Self, SourceError> {
        let mut access = S3Access::of_environment(url).map_err(SourceError::Usage)?;
        let path = access.url.path.clone();
        let named = path.ends_with(".backup").then(|| {
            let (prefix, file) = path.rsplit_once('/').unwrap_or(("", &path));
            access.url.path = prefix.to_owned();
            file.to_owned()
        });
        let bucket = Bucket::open(&access).await?;
        let object = match named {
            Some(object) => object,
            None => choose(bucket.list().await?, cluster, access.url.to_string(), &progress)?,
        };
        let name = format!("{}/{object}", access.url);
        progress(&format!("downloading {name}"));
        let mut download = bucket.download(&object).await?;
        let failed = |error| SourceError::Download(scratch.to_owned(), error);
        let mut file = unnamed_file(scratch).map_err(failed)?;
        while let Some(bytes) = download.next().await? {
            file.write_all(&bytes).map_err(failed)?;
        }
        Ok(Self {
            path: format!("/proc/self/fd/{}", file.as_raw_fd()).into(),
            name,
            download: Some(file),
        })
    }
}

/// The newest backup, unless several clusters were writing to this place at the same time.
fn choose(
    mut all: Vec<BackupName>,
    cluster: Option<&str>,
    place: String,
    progress: impl Fn(&str),
) -> Result<String, SourceError> {
    all.retain(|one| cluster.is_none_or(|id| one.cluster == id));
    let last = names::last_of_each_cluster(&all);
    let Some((newest, others)) = last.split_first() else {
        let of = cluster.map(|id| format!(" of cluster {id}"));
        return Err(SourceError::Empty(place, of.unwrap_or_default()));
    };
    if names::overlaps(&all, &newest.cluster) {
        let listed = last.iter().take(MAX_LISTED).map(ToString::to_string);
        return Err(SourceError::Ambiguous(place, Vec::from_iter(listed).join(", ")));
    }
    // The newest cluster may be a trial restore that has written here after the real one's last backup.
    for other in others.iter().take(MAX_LISTED) {
        progress(&format!(
            "note: {place} also has backups of another cluster, up to {other}"
        ));
    }
    Ok(newest.to_string())
}

fn unnamed_file(dir: &Path) -> io::Result<File> {
    files::make_dir(dir).map_err(io::Error::other)?;
    let path = dir.join(format!(".quorate-download-{:016x}", rand::random::<u64>()));
    let file = File::create_new(&path)?;
    fs::remove_file(&path).map(|()| file)
}
