//! Backups in an S3 bucket: multipart uploads, downloads, listing and deletion.

mod request;

use std::time::Duration;

use bytes::Bytes;
use data_encoding::BASE64;
use md5::{Digest as _, Md5};
use reqwest::{Method, Url, header::ETAG};
use rusty_s3::{
    Credentials, S3Action, UrlStyle,
    actions::{CreateMultipartUpload, ListObjectsV2},
};

pub(crate) use self::request::S3Error;
use self::request::{CONTENT_MD5, Download, Http};
use super::{
    Content, SaveError,
    encrypt::{Encrypted, Written},
    names::{BackupName, PREFIX},
};
use crate::{
    config::{S3Config, S3Url, SecretString},
    model::{BackupUpload, Blob, digest::Digest},
    security::backup::Seal,
    task::run_blocking,
};

/// How long a signed request is valid. That covers its retries.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(3600);

const MIN_PART_BYTES: u64 = 8 << 20;

/// Half of S3's limit on the number of parts, because the size of a backup is only estimated.
const PLANNED_PARTS: u64 = 5_000;

/// A listing ends after so many pages of 1,000 objects.
const MAX_PAGES: usize = 1_000;

/// A place in a bucket, and the credentials for it.
pub struct S3Access {
    pub url: S3Url,
    pub region: String,
    pub access_key: String,
    pub secret_key: SecretString,
    pub session_token: Option<SecretString>,
}

impl S3Access {
    /// `None` if S3 is not configured.
    pub fn of_settings(config: &S3Config) -> Option<Self> {
        Some(Self {
            url: config.url.clone()?,
            region: config.region.clone(),
            access_key: config.access_key.clone()?,
            secret_key: config.secret_key.clone()?,
            session_token: None,
        })
    }

    /// Reads the credentials, the region and the endpoint from the variables that AWS's tools use.
    pub fn of_environment(url: &str) -> Result<Self, &'static str> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let endpoint = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"));
        let url: S3Url = match (url.strip_prefix("s3://"), endpoint) {
            (Some(rest), Some(endpoint)) => format!("{}/{rest}", endpoint.trim_end_matches('/')).parse()?,
            _ => url.parse()?,
        };
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let missing = "S3 needs credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
        Ok(Self {
            url,
            region: region.unwrap_or_else(|| S3Config::DEFAULT_REGION.into()),
            access_key: variable("AWS_ACCESS_KEY_ID").ok_or(missing)?,
            secret_key: SecretString::new(variable("AWS_SECRET_ACCESS_KEY").ok_or(missing)?),
            session_token: variable("AWS_SESSION_TOKEN").map(SecretString::new),
        })
    }
}

/// A client for the backups under one prefix of a bucket.
pub struct Bucket {
    http: Http,
    bucket: rusty_s3::Bucket,
    credentials: Credentials,
    /// Empty, or with a trailing slash.
    prefix: String,
}

impl Bucket {
    /// Prepares the client. It sends no request.
    pub async fn open(access: &S3Access) -> Result<Self, S3Error> {
        let S3Access { url, region, .. } = access;
        let (endpoint, style) = match &url.endpoint {
            Some(endpoint) => (endpoint.clone(), UrlStyle::Path),
            // AWS's certificate does not cover a host name with further dots.
            None if url.bucket.contains('.') => (aws_endpoint(region), UrlStyle::Path),
            None => (aws_endpoint(region), UrlStyle::VirtualHost),
        };
        let invalid = || S3Error::Setup("the URL and the region do not form a valid address".into());
        let endpoint = Url::parse(&endpoint).map_err(|_| invalid())?;
        let bucket = rusty_s3::Bucket::new(endpoint, style, url.bucket.clone(), region.clone());
        let bucket = bucket.map_err(|_| invalid())?;
        let (key, secret) = (access.access_key.as_str(), access.secret_key.expose());
        Ok(Self {
            http: Http::new(bucket.base_url()).await?,
            bucket,
            credentials: match &access.session_token {
                Some(token) => Credentials::new_with_token(key, secret, token.expose()),
                None => Credentials::new(key, secret),
            },
            prefix: match url.path.as_str() {
                "" => String::new(),
                path => format!("{path}/"),
            },
        })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// Starts a multipart upload, which must be passed to [`Self::upload`] or [`Self::abort`].
    pub async fn begin(&self, name: String) -> Result<BackupUpload, S3Error> {
        let key = self.key(&name);
        let action = self.bucket.create_multipart_upload(Some(&self.credentials), &key);
        let url = action.sign(SIGNATURE_LIFETIME);
        let text = self.http.text("start an upload", Method::POST, url, Bytes::new());
        let created = CreateMultipartUpload::parse_response(&text.await?).ok();
        let id = created.map(|created| created.upload_id().to_owned());
        let id = id.filter(|id| id.len() <= 2048).ok_or(S3Error::NotS3)?;
        Ok(BackupUpload { name, id })
    }

    /// Sends the parts, completes the upload and reads the object back.
    pub async fn upload(
        &self,
        upload: &BackupUpload,
        snapshot: impl Content,
        seal: Seal,
    ) -> Result<Written, SaveError> {
        let part_bytes = MIN_PART_BYTES.max(snapshot.bytes() / PLANNED_PARTS);
        let mut encrypted = Encrypted::start(snapshot, seal, part_bytes as usize);
        let mut etags = Vec::new();
        while let Some(part) = encrypted.next().await {
            // S3 rejects a number above 10,000.
            let number = u16::try_from(etags.len() + 1).unwrap_or(u16::MAX);
            etags.push(self.upload_part(upload, number, part).await?);
        }
        let written = encrypted.finish().await?;
        self.complete(upload, &etags, &written.file).await?;
        Ok(written)
    }

    /// Writes and reads a small object with the same requests as a backup, and then deletes it if the key may.
    pub async fn test_write(&self) -> Result<(), SaveError> {
        let (content, mut digest) = (
            Bytes::from_static(b"This object can be deleted.\n"),
            Digest::default(),
        );
        digest.update(&content);
        let name = format!("write-test-{:016x}", rand::random::<u64>());
        let upload = self.begin(name).await?;
        let written = match self.upload_part(&upload, 1, content).await {
            Ok(etag) => self.complete(&upload, &[etag], &digest.finish()).await,
            Err(error) => Err(error.into()),
        };
        // Backups succeed without the permission for either of these.
        if written.is_err() {
            let _ = self.abort(&upload).await;
        }
        let _ = self.delete(&upload.name).await;
        written
    }

    /// Returns the part's ETag. A bucket with a default Object Lock retention refuses a part without a checksum.
    async fn upload_part(&self, upload: &BackupUpload, number: u16, part: Bytes) -> Result<String, S3Error> {
        let (key, hashed) = (self.key(&upload.name), part.clone());
        let md5 = run_blocking(move || BASE64.encode(&Md5::digest(&hashed))).await;
        let md5 = md5.map_err(|error| S3Error::Setup(error.to_string()))?;
        let mut action = self
            .bucket
            .upload_part(Some(&self.credentials), &key, number, &upload.id);
        action.headers_mut().insert(CONTENT_MD5, md5.clone());
        let response = self.http.put(action.sign(SIGNATURE_LIFETIME), part, &md5).await?;
        let etag = response.headers().get(ETAG).and_then(|etag| etag.to_str().ok());
        etag.map(str::to_owned).ok_or(S3Error::NotS3)
    }

    /// Completes an upload, and verifies that the object has the expected content.
    async fn complete(
        &self,
        upload: &BackupUpload,
        etags: &[String],
        expected: &Blob,
    ) -> Result<(), SaveError> {
        let (url, body) = self.completion(&self.key(&upload.name), &upload.id, etags)?;
        match self
            .http
            .text("complete the upload", Method::POST, url, body)
            .await
        {
            Ok(_) => {}
            // An attempt whose response was lost may have completed it. The download shows whether it did.
            Err(S3Error::Refused { code, .. }) if code == "NoSuchUpload" => {}
            Err(error) => return Err(error.into()),
        }
        let (mut download, mut digest) = (self.download(&upload.name).await?, Digest::default());
        while digest.bytes() <= expected.bytes
            && let Some(bytes) = download.next().await?
        {
            digest.update(&bytes);
        }
        if digest.finish() != *expected {
            // A restore would choose this object. The mismatch is the error to report.
            let _ = self.delete(&upload.name).await;
            return Err(SaveError::Mismatch);
        }
        Ok(())
    }

    fn completion(&self, key: &str, id: &str, etags: &[String]) -> Result<(Url, Bytes), S3Error> {
        let etags = etags.iter().map(String::as_str);
        let action = self
            .bucket
            .complete_multipart_upload(Some(&self.credentials), key, id, etags);
        let url = action.sign(SIGNATURE_LIFETIME);
        let body = action.body().map_err(|error| S3Error::Setup(error.to_string()))?;
        Ok((url, body.into()))
    }

    /// Discards the parts of an upload. One that was completed or aborted before is left alone.
    pub async fn abort(&self, upload: &BackupUpload) -> Result<(), S3Error> {
        let key = self.key(&upload.name);
        let action = self
            .bucket
            .abort_multipart_upload(Some(&self.credentials), &key, &upload.id);
        self.remove("abort an upload", action.sign(SIGNATURE_LIFETIME))
            .await
    }

    pub async fn delete(&self, name: &str) -> Result<(), S3Error> {
        let key = self.key(name);
        let action = self.bucket.delete_object(Some(&self.credentials), &key);
        self.remove("delete a backup", action.sign(SIGNATURE_LIFETIME))
            .await
    }

    async fn remove(&self, what: &'static str, url: Url) -> Result<(), S3Error> {
        match self.http.send(what, Method::DELETE, url, Bytes::new()).await {
            Ok(_) | Err(S3Error::Refused { status: 404, .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn download(&self, name: &str) -> Result<Download, S3Error> {
        let key = self.key(name);
        let action = self.bucket.get_object(Some(&self.credentials), &key);
        let (what, url) = ("read a backup", action.sign(SIGNATURE_LIFETIME));
        let response = self.http.send(what, Method::GET, url, Bytes::new()).await?;
        Ok(Download { what, response })
    }

    /// Checks the address and the credentials with a request that changes nothing.
    pub async fn probe(&self) -> Result<(), S3Error> {
        self.list().await.map(drop)
    }

    pub async fn list(&self) -> Result<Vec<BackupName>, S3Error> {
        let (mut names, mut token) = (Vec::new(), None::<String>);
        for _ in 0..MAX_PAGES {
            let mut action = self.bucket.list_objects_v2(Some(&self.credentials));
            action.with_prefix(self.key(PREFIX));
            if let Some(token) = token {
                action.with_continuation_token(token);
            }
            let url = action.sign(SIGNATURE_LIFETIME);
            let text = self.http.text("list the backups", Method::GET, url, Bytes::new());
            let page = ListObjectsV2::parse_response(&text.await?).map_err(|_| S3Error::NotS3)?;
            for object in &page.contents {
                names.extend(object.key.strip_prefix(&self.prefix).and_then(BackupName::parse));
            }
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(names);
            }
        }
        Err(S3Error::Setup(format!(
            "the prefix has more than {MAX_PAGES} pages of objects: use another one"
        )))
    }
}

fn aws_endpoint(region: &str) -> String {
    let country = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("https://s3.{region}.amazonaws.com{country}")
}
