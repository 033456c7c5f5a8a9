//! Sets up the library's client for each provider.
//!
//! A client that gets no credentials asks the instance metadata service, so each function here demands them unless the source is
//! `Platform`. The library's `from_env` is not used: it would take an endpoint past our checks.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key, Checksum};
use object_store::azure::{AzureConfigKey as AzureKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};

use crate::credentials::{Variables, read_secret};
use crate::dialects::Dialects;
use crate::http::Http;
use crate::location::{self, Provider, check_word};
use crate::proxy::Route;
use crate::{Credentials, Error, Options};

const DEFAULT_REGION: &str = "us-east-1";

/// What EKS and ECS tell their containers.
const S3_PLATFORM: [(&str, S3Key); 6] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", S3Key::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", S3Key::RoleArn),
    ("AWS_ROLE_SESSION_NAME", S3Key::RoleSessionName),
    (
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        S3Key::ContainerCredentialsRelativeUri,
    ),
    (
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        S3Key::ContainerCredentialsFullUri,
    ),
    (
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
        S3Key::ContainerAuthorizationTokenFile,
    ),
];

/// What AKS and App Service tell theirs.
const AZURE_PLATFORM: [(&str, AzureKey); 4] = [
    ("AZURE_CLIENT_ID", AzureKey::ClientId),
    ("AZURE_TENANT_ID", AzureKey::AuthorityId),
    ("AZURE_FEDERATED_TOKEN_FILE", AzureKey::FederatedTokenFile),
    ("IDENTITY_ENDPOINT", AzureKey::MsiEndpoint),
];

pub(crate) trait Client: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Client for T {}

struct Setup<'a> {
    bucket: &'a str,
    credentials: &'a Credentials,
    endpoint: Option<String>,
    http: Http,
    retry: RetryConfig,
}

/// Where requests go.
pub(crate) struct Address {
    endpoint: Option<String>,
    is_virtual: bool,
    route: Option<Route>,
}

/// Checks all options that need no file.
pub(crate) fn check(provider: Provider, bucket: &str, options: &Options) -> Result<Address, Error> {
    for (value, what) in [
        (&options.addressing, "a kind of addressing"),
        (&options.kms_key, "a KMS key"),
    ] {
        if value.is_some() && !matches!(provider, Provider::S3) {
            return Err(Error::Invalid(format!("only s3:// takes {what}")));
        }
    }
    if let Some(key) = &options.kms_key
        && (key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_graphic()))
    {
        return Err(Error::invalid(
            "write the KMS key as its id, its ARN or alias/NAME",
        ));
    }
    let is_virtual = match options.addressing.as_deref() {
        None | Some("path") => false,
        Some("virtual") => true,
        Some(_) => return Err(Error::invalid("the addressing is `path` or `virtual`")),
    };
    // Host names ignore case, so the request would reach another bucket.
    if is_virtual && bucket.contains(char::is_uppercase) {
        return Err(Error::invalid(
            "virtual addressing needs a bucket whose name is in lower case",
        ));
    }
    let endpoint = options
        .endpoint
        .as_deref()
        .map(|text| location::endpoint(text, options.allow_http));
    let endpoint = match endpoint.transpose()? {
        Some(endpoint) if is_virtual => Some(location::virtual_host(&endpoint, bucket)?),
        endpoint => endpoint,
    };
    let route = options
        .proxy
        .as_ref()
        .map(|proxy| Route::new(proxy, endpoint.as_deref(), options.allow_http))
        .transpose()?;
    Ok(Address {
        endpoint,
        is_virtual,
        route,
    })
}

pub(crate) fn clients(
    provider: Provider,
    bucket: &str,
    options: &Options,
    http: Http,
) -> Result<Dialects, Error> {
    let time_limit = options.bounded_time_limit();
    let address = check(provider, bucket, options)?;
    let setup = Setup {
        bucket,
        credentials: &options.credentials,
        endpoint: address.endpoint,
        http: http.through(address.route),
        retry: RetryConfig {
            backoff: BackoffConfig {
                init_backoff: time_limit / 100,
                max_backoff: time_limit / 4,
                base: 2.0,
            },
            max_retries: 10,
            retry_timeout: time_limit * 4,
        },
    };
    Ok(Dialects::new(match (provider, &options.region) {
        (Provider::S3, _) => {
            let builder = setup
                .s3()?
                .with_virtual_hosted_style_request(address.is_virtual);
            s3_dialects(builder, options)?
        }
        (_, Some(_)) => return Err(Error::invalid("only s3:// takes a region")),
        (Provider::Google, None) => vec![setup.google()?],
        (Provider::Azure, None) => vec![setup.azure()?],
    }))
}

fn s3_dialects(
    mut builder: AmazonS3Builder,
    options: &Options,
) -> Result<Vec<Box<dyn Client>>, Error> {
    if let Some(key) = &options.kms_key {
        builder = builder.with_sse_kms_encryption(key);
    }
    let mut regions = match (options.region.as_deref(), options.likely_region.as_deref()) {
        (Some(region), _) => vec![region],
        (None, Some(likely)) if check_word("the region", likely).is_ok() => {
            vec![likely, DEFAULT_REGION]
        }
        (None, _) => vec![DEFAULT_REGION],
    };
    regions.dedup();
    let mut clients = Vec::new();
    for region in regions {
        check_word("the region", region)?;
        let plain = builder.clone().with_region(region);
        // The signature needs the same digest, so this checksum costs nothing.
        let with_checksum = plain.clone().with_checksum_algorithm(Checksum::SHA256);
        clients.push(boxed(with_checksum.build())?);
        clients.push(boxed(plain.build())?);
    }
    Ok(clients)
}

impl Setup<'_> {
    fn s3(self) -> Result<AmazonS3Builder, Error> {
        let variables = Variables::of(self.credentials)?;
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(self.bucket)
            // The library panics if the response to a bulk deletion names another object.
            .with_disable_bulk_delete(true)
            .with_http_connector(self.http)
            .with_retry(self.retry);
        if let Some(endpoint) = self.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        if matches!(self.credentials, Credentials::Platform) {
            for (name, key) in S3_PLATFORM {
                if let Some(value) = variables.get(name) {
                    builder = builder.with_config(key, value);
                }
            }
        } else {
            builder = builder
                .with_access_key_id(variables.require("AWS_ACCESS_KEY_ID")?)
                .with_secret_access_key(variables.require("AWS_SECRET_ACCESS_KEY")?);
            if let Some(token) = variables.get("AWS_SESSION_TOKEN") {
                builder = builder.with_token(token);
            }
        }
        Ok(builder)
    }

    fn google(self) -> Result<Box<dyn Client>, Error> {
        // Always set, or the key could name an endpoint.
        let endpoint = self.endpoint.as_deref();
        let mut builder = GoogleCloudStorageBuilder::new()
            .with_bucket_name(self.bucket)
            .with_base_url(endpoint.unwrap_or("https://storage.googleapis.com"))
            .with_disable_bulk_delete(true)
            .with_http_connector(self.http)
            .with_retry(self.retry);
        let key_file = match self.credentials {
            Credentials::File(path) => Some(path.clone()),
            Credentials::Environment => {
                let variables = Variables::of(self.credentials)?;
                Some(variables.require("GOOGLE_APPLICATION_CREDENTIALS")?.into())
            }
            Credentials::Platform => None,
        };
        if let Some(path) = key_file {
            builder = builder.with_service_account_key(read_secret(&path)?.expose());
        }
        boxed(builder.build())
    }

    fn azure(self) -> Result<Box<dyn Client>, Error> {
        let variables = Variables::of(self.credentials)?;
        let account = variables.require("AZURE_STORAGE_ACCOUNT")?;
        check_word("AZURE_STORAGE_ACCOUNT", &account)?;
        let mut builder = MicrosoftAzureBuilder::new()
            .with_account(account)
            .with_container_name(self.bucket)
            .with_http_connector(self.http)
            .with_retry(self.retry);
        if let Some(endpoint) = self.endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        if matches!(self.credentials, Credentials::Platform) {
            for (name, key) in AZURE_PLATFORM {
                if let Some(value) = variables.get(name) {
                    builder = builder.with_config(key, value);
                }
            }
        } else {
            builder = builder
                .with_credential_type("access_key")
                .with_access_key(variables.require("AZURE_STORAGE_KEY")?);
        }
        boxed(builder.build())
    }
}

fn boxed(built: object_store::Result<impl Client>) -> Result<Box<dyn Client>, Error> {
    match built {
        Ok(client) => Ok(Box::new(client)),
        // Everything else was checked before, and the library's message may quote the key.
        Err(_) => Err(Error::invalid("the credentials are malformed")),
    }
}
