//! Backups in S3, Google Cloud Storage or Azure Blob Storage.
//!
//! Invariants: an object appears whole or not at all, and one part at a time is in memory.

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt as _, RetryConfig};
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use wire::time::GoTime;

use crate::config::{Aws, Azure, Google};
use crate::name::Backup;
use crate::transport::Transport;

/// S3 takes 10,000 parts of at least 5 MiB, so a backup can have 80 GB.
pub(crate) const PART_BYTES: usize = 8 << 20;

/// The backups below one prefix of a bucket.
pub(crate) struct Bucket {
    pub store: Arc<dyn ObjectStore>,
    pub prefix: Path,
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
    fn new(store: object_store::Result<impl ObjectStore>, prefix: &str) -> Result<Bucket, String> {
        Ok(Bucket { store: Arc::new(store.map_err(text)?), prefix: Path::parse(prefix).map_err(text)? })
    }

    /// Looks the credentials up, because temporary ones may have expired since the last backup.
    pub(crate) async fn of_aws(aws: &Aws) -> Result<Bucket, String> {
        let variables = discover::process_variables().await;
        let (region, keys) = aws.access().find(&variables).await?;
        let mut s3 = AmazonS3Builder::new().with_bucket_name(&aws.s3_bucket).with_region(region);
        s3 = s3.with_access_key_id(keys.access_key_id).with_secret_access_key(keys.secret_access_key);
        if !keys.session_token.is_empty() {
            s3 = s3.with_token(keys.session_token);
        }
        // No certificate covers a name with dots in front of the host.
        let mut is_in_host = !aws.s3_force_path_style && !aws.s3_bucket.contains('.');
        let given = Some(aws.s3_endpoint.clone()).filter(|endpoint| !endpoint.is_empty());
        if let Some(endpoint) = given.or_else(|| variables("AWS_S3_ENDPOINT")).filter(|text| !text.is_empty()) {
            let endpoint = with_scheme(&endpoint);
            let url = net::http_client::Url::parse(&endpoint).map_err(text)?;
            is_in_host &= url.host_name().contains('.') && url.host_name().parse::<std::net::IpAddr>().is_err();
            let host = format!("://{}.", aws.s3_bucket);
            s3 = s3.with_endpoint(if is_in_host { endpoint.replacen("://", &host, 1) } else { endpoint });
        }
        let encryption = "aws_server_side_encryption".parse().map_err(text)?;
        s3 = match (aws.s3_enable_kms, aws.s3_kms_key.as_str()) {
            (true, "") => s3.with_config(encryption, "aws:kms"),
            (true, key) => s3.with_sse_kms_encryption(key),
            (false, _) if aws.s3_server_side_encryption => s3.with_config(encryption, "AES256"),
            (false, _) => s3,
        };
        let s3 = s3.with_virtual_hosted_style_request(is_in_host).with_disable_bulk_delete(true);
        Bucket::new(s3.with_retry(retries()).with_http_connector(Transport::new()).build(), aws.folder())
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

    pub(crate) fn of_google(google: &Google) -> Result<Bucket, String> {
        let mut storage = GoogleCloudStorageBuilder::from_env().with_bucket_name(&google.bucket);
        if !google.endpoint.is_empty() {
            storage = storage.with_base_url(&with_scheme(&google.endpoint));
        }
        Bucket::new(storage.with_retry(retries()).with_http_connector(Transport::new()).build(), "")
    }

    fn path(&self, name: &str) -> Path {
        self.prefix.clone().join(name)
    }

    /// Uploads a verified file, and checks that the bucket returns the same bytes.
    pub(crate) async fn save(&self, backup: &Backup, file: &mut File) -> Result<(), String> {
        let (path, mut sent) = (self.path(&backup.name), Context::new(&SHA256));
        file.rewind().await.map_err(text)?;
        if backup.bytes <= PART_BYTES as u64 {
            self.store.put(&path, next_part(file, &mut sent).await?.into()).await.map_err(text)?;
        } else {
            let mut upload = self.store.put_multipart(&path).await.map_err(text)?;
            if let Err(error) = send_parts(&mut *upload, file, backup.bytes, &mut sent).await {
                // The first error is the one that matters.
                let _ = upload.abort().await;
                return Err(error);
            }
        }
        let mut stored = Context::new(&SHA256);
        let read = self.read(backup, |part| {
            stored.update(part);
            Ok(())
        });
        read.await.map_err(|error| format!("failed to read the backup back: {error}"))?;
        if stored.finish().as_ref() == sent.finish().as_ref() {
            return Ok(());
        }
        // It must not count as a backup.
        self.delete(&backup.name).await?;
        Err("the bucket returns other bytes than were uploaded".to_owned())
    }

    async fn read(&self, backup: &Backup, mut each: impl FnMut(&[u8]) -> Result<(), String>) -> Result<(), String> {
        let path = self.path(&backup.name);
        for start in (0..backup.bytes).step_by(PART_BYTES) {
            each(
                &self.store.get_range(&path, start..backup.bytes.min(start + PART_BYTES as u64)).await.map_err(text)?,
            )?;
        }
        Ok(())
    }

    pub(crate) async fn fetch(&self, backup: &Backup, out: &mut (dyn Write + Send)) -> Result<(), String> {
        self.read(backup, |part| out.write_all(part).map_err(|error| go::reason(&error))).await
    }

    pub(crate) async fn list(&self) -> Result<Vec<Backup>, String> {
        // Subfolders may have the backups of other datacenters.
        let objects = self.store.list(Some(&self.prefix)).try_filter_map(|object| async move {
            let name = object.location.filename().filter(|name| self.path(name) == object.location);
            Ok(name.and_then(|name| Backup::named(name, object.size)))
        });
        objects.try_collect().await.map_err(text)
    }

    /// The backup that has a fixed name, if it exists.
    pub(crate) async fn find(&self, name: &str) -> Result<Option<Backup>, String> {
        match self.store.head(&self.path(name)).await {
            Ok(object) => {
                let time = GoTime::from_unix(object.last_modified.timestamp(), 0);
                Ok(Some(Backup { time, name: name.to_owned(), bytes: object.size }))
            }
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(text(error)),
        }
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), String> {
        self.store.delete(&self.path(name)).await.map_err(text)
    }
}

async fn next_part(file: &mut File, sent: &mut Context) -> Result<Bytes, String> {
    let mut part = Vec::with_capacity(PART_BYTES);
    file.take(PART_BYTES as u64).read_to_end(&mut part).await.map_err(text)?;
    sent.update(&part);
    Ok(part.into())
}

async fn send_parts(
    upload: &mut dyn MultipartUpload,
    file: &mut File,
    bytes: u64,
    sent: &mut Context,
) -> Result<(), String> {
    for _ in 0..bytes.div_ceil(PART_BYTES as u64) {
        upload.put_part(next_part(file, sent).await?.into()).await.map_err(text)?;
    }
    upload.complete().await.map(drop).map_err(text)
}
