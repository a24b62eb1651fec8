//! Backups in S3, Google Cloud Storage or Azure Blob Storage.
//!
//! Invariants: an object appears whole or not at all, and one part at a time is in memory.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use go::Case as _;
use net::blocking::Lane;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt as _, RetryConfig, StaticCredentialProvider};
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use wire::time::GoTime;

use crate::config::{Aws, Azure, Google};
use crate::name::{Backup, PREFIX};
use crate::transport::Transport;

/// S3 takes 10,000 parts of at least 5 MiB, so a backup can have 80 GB.
pub(crate) const PART_BYTES: usize = 8 << 20;
/// A page has up to a thousand objects.
const PAGES_MAX: usize = 1000;

trait Store: ObjectStore + PaginatedListStore {}

impl<S: ObjectStore + PaginatedListStore> Store for S {}

/// The backups below one prefix of a bucket.
pub(crate) struct Bucket {
    store: Box<dyn Store>,
    prefix: Path,
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

/// A failed backup is repeated soon, so a request need not wait for long.
fn retries() -> RetryConfig {
    RetryConfig { max_retries: 3, retry_timeout: Duration::from_secs(180), ..RetryConfig::default() }
}

fn with_scheme(endpoint: &str) -> String {
    let endpoint = endpoint.trim_end_matches('/');
    if endpoint.contains("://") { endpoint.to_owned() } else { format!("https://{endpoint}") }
}

impl Bucket {
    fn new(store: object_store::Result<impl Store>, prefix: &str) -> Result<Bucket, String> {
        Ok(Bucket { store: Box::new(store.map_err(text)?), prefix: Path::parse(prefix).map_err(text)? })
    }

    /// Looks the credentials up, because temporary ones may have expired since the last backup.
    pub(crate) async fn of_aws(aws: &Aws) -> Result<Bucket, String> {
        let variables = discover::process_variables().await;
        let (region, keys) = aws.access().find(&variables).await?;
        let mut s3 = AmazonS3Builder::new().with_bucket_name(&aws.s3_bucket).with_region(&region);
        s3 = s3.with_access_key_id(keys.access_key_id).with_secret_access_key(keys.secret_access_key);
        if !keys.session_token.is_empty() {
            s3 = s3.with_token(keys.session_token);
        }
        // No certificate covers a name with dots in front of the host.
        let mut is_in_host = !aws.s3_force_path_style && !aws.s3_bucket.contains('.');
        let given = Some(aws.s3_endpoint.clone()).filter(|endpoint| !endpoint.is_empty());
        let given = given.or_else(|| variables("AWS_S3_ENDPOINT")).filter(|text| !text.is_empty());
        let endpoint = with_scheme(&given.unwrap_or_else(|| discover::aws::s3_endpoint(&region)));
        let url = net::http_client::Url::parse(&endpoint).map_err(text)?;
        is_in_host &= url.host_name().contains('.') && url.host_name().parse::<std::net::IpAddr>().is_err();
        let host = format!("://{}.", aws.s3_bucket);
        s3 = s3.with_endpoint(if is_in_host { endpoint.replacen("://", &host, 1) } else { endpoint });
        let encryption = "aws_server_side_encryption".parse().map_err(text)?;
        s3 = match (aws.s3_enable_kms, aws.s3_kms_key.as_str()) {
            (true, "") => s3.with_config(encryption, "aws:kms"),
            (true, key) => s3.with_sse_kms_encryption(key),
            (false, _) if aws.s3_server_side_encryption => s3.with_config(encryption, "AES256"),
            (false, _) => s3,
        };
        let s3 = s3.with_virtual_hosted_style_request(is_in_host).with_disable_bulk_delete(true);
        Bucket::new(s3.with_retry(retries()).with_http_connector(Transport::for_s3()).build(), aws.folder())
    }

    pub(crate) fn of_azure(azure: &Azure) -> Result<Bucket, String> {
        let mut blobs = MicrosoftAzureBuilder::from_env().with_account(&azure.account_name);
        if !azure.account_key.is_empty() {
            blobs = blobs.with_access_key(&azure.account_key);
        } else if !azure.service_principal_id.is_empty() {
            let (id, tenant) = (&azure.service_principal_id, &azure.service_principal_tenant_id);
            blobs = blobs.with_client_secret_authorization(id, &azure.service_principal_secret, tenant);
        }
        let (domain, authority) = azure.cloud()?;
        let endpoint = match azure.endpoint.as_str() {
            "" => format!("https://{}.blob.{domain}", azure.account_name),
            given => with_scheme(given),
        };
        let blobs =
            blobs.with_container_name(&azure.container_name).with_endpoint(endpoint).with_authority_host(authority);
        Bucket::new(blobs.with_retry(retries()).with_http_connector(Transport::new()).build(), "")
    }

    /// The library's own `from_env` would also take the unrelated variable `SERVICE_ACCOUNT` for a key file.
    pub(crate) async fn of_google(google: &Google, lane: &Lane) -> Result<Bucket, String> {
        let mut storage = GoogleCloudStorageBuilder::new();
        for (name, value) in std::env::vars_os() {
            let key = name.to_str().filter(|name| name.starts_with("GOOGLE_"));
            if let (Some(key), Some(value)) = (key.and_then(|key| key.lower_case().parse().ok()), value.to_str()) {
                storage = storage.with_config(key, value);
            }
        }
        let keys = [GoogleConfigKey::ServiceAccount, GoogleConfigKey::ServiceAccountKey];
        // The library knows no federations.
        if keys.iter().all(|key| storage.get_config_value(key).is_none())
            && let Some(bearer) = discover::federated_storage_token(&discover::process_variables().await).await?
        {
            storage = storage.with_credentials(Arc::new(StaticCredentialProvider::new(GcpCredential { bearer })));
        }
        if !google.endpoint.is_empty() {
            storage = storage.with_base_url(&with_scheme(&google.endpoint));
        }
        let storage =
            storage.with_bucket_name(&google.bucket).with_retry(retries()).with_http_connector(Transport::new());
        // The library reads the file with the credentials.
        lane.run(move || Bucket::new(storage.build(), "")).await
    }

    /// The key of a name, as it is written. `Path::join` would escape some letters.
    fn key(&self, name: &str) -> String {
        if self.prefix.as_ref().is_empty() { name.to_owned() } else { format!("{}/{name}", self.prefix) }
    }

    fn path(&self, name: &str) -> Result<Path, String> {
        Path::parse(self.key(name)).map_err(text)
    }

    pub(crate) async fn upload(&self, backup: &Backup, file: &mut File) -> Result<(), String> {
        let path = self.path(&backup.name)?;
        file.rewind().await.map_err(text)?;
        if backup.bytes <= PART_BYTES as u64 {
            return self.store.put(&path, next_part(file).await?.into()).await.map(drop).map_err(text);
        }
        let mut upload = self.store.put_multipart(&path).await.map_err(text)?;
        let sent = send_parts(&mut *upload, file, backup.bytes).await;
        if sent.is_err() {
            // The first error is the one that matters.
            let _ = upload.abort().await;
        }
        sent
    }

    /// Up to `bytes` of an object whose size is known.
    pub(crate) async fn part(&self, backup: &Backup, start: u64, bytes: usize) -> Result<Bytes, String> {
        let range = start..backup.bytes.min(start + bytes as u64);
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        self.store.get_range(&self.path(&backup.name)?, range).await.map_err(text)
    }

    /// Asks only for names that begin like a backup's. The library fails if a listing has a name that it dislikes.
    pub(crate) async fn list(&self) -> Result<Vec<Backup>, String> {
        let (mut backups, mut page_token) = (Vec::new(), None);
        for _ in 0..PAGES_MAX {
            let options = PaginatedListOptions { delimiter: Some("/".into()), page_token, ..Default::default() };
            let page = self.store.list_paginated(Some(&self.key(PREFIX)), options).await.map_err(text)?;
            backups.extend(page.result.objects.iter().filter_map(|object| {
                let name = object.location.filename().filter(|name| self.key(name) == object.location.as_ref());
                Backup::named(name?, object.size)
            }));
            page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                return Ok(backups);
            }
        }
        Err(format!("the listing has more than {PAGES_MAX} pages"))
    }

    /// The object with this name, and the time at which it was stored.
    pub(crate) async fn find(&self, name: &str) -> Result<Option<Backup>, String> {
        match self.store.head(&self.path(name)?).await {
            Ok(object) => {
                let time = GoTime::from_unix(object.last_modified.timestamp(), 0);
                Ok(Some(Backup { time, name: name.to_owned(), bytes: object.size }))
            }
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(text(error)),
        }
    }

    /// Like `find`. Compat: Curule before 0.9 has escaped some letters of a static name.
    pub(crate) async fn find_static(&self, name: &str) -> Result<Option<Backup>, String> {
        let escaped = Path::from(name);
        match self.find(name).await? {
            None if escaped.as_ref() != name => self.find(escaped.as_ref()).await,
            found => Ok(found),
        }
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), String> {
        match self.store.delete(&self.path(name)?).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(text(error)),
        }
    }
}

async fn next_part(file: &mut File) -> Result<Bytes, String> {
    let mut part = Vec::with_capacity(PART_BYTES);
    file.take(PART_BYTES as u64).read_to_end(&mut part).await.map_err(text)?;
    Ok(part.into())
}

async fn send_parts(upload: &mut dyn MultipartUpload, file: &mut File, bytes: u64) -> Result<(), String> {
    for _ in 0..bytes.div_ceil(PART_BYTES as u64) {
        upload.put_part(next_part(file).await?.into()).await.map_err(text)?;
    }
    upload.complete().await.map(drop).map_err(text)
}
