//! Sets up the library's client for each provider.
//!
//! A client that gets no credentials asks the instance metadata service, so each function here demands them unless the source is
//! `Platform`. The library's `from_env` is not used: it would take an endpoint past our checks.

use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key};
use object_store::azure::{AzureConfigKey as AzureKey, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};

use crate::credentials::{Variables, read_secret};
use crate::http::Http;
use crate::location::{self, Provider, check_word};
use crate::{Credentials, Error, Options};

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

pub(crate) fn client(
    provider: Provider,
    bucket: &str,
    options: &Options,
) -> Result<Box<dyn Client>, Error> {
    // Beyond these, the arithmetic of pauses and deadlines panics.
    let (shortest, longest) = (Duration::from_millis(1), Duration::from_secs(86_400));
    let patience = options.patience.clamp(shortest, longest);
    let endpoint = options.endpoint.as_deref();
    let endpoint = endpoint.map(|text| location::endpoint(text, options.allow_http));
    let setup = Setup {
        bucket,
        credentials: &options.credentials,
        endpoint: endpoint.transpose()?,
        http: Http::new(options.trust_file.as_deref(), patience)?,
        retry: RetryConfig {
            backoff: BackoffConfig {
                init_backoff: patience / 100,
                max_backoff: patience / 4,
                base: 2.0,
            },
            max_retries: 10,
            retry_timeout: patience * 4,
        },
    };
    match (provider, options.region.as_deref()) {
        (Provider::S3, region) => setup.s3(region.unwrap_or("us-east-1")),
        (_, Some(_)) => Err(Error::invalid("only s3:// takes a region")),
        (Provider::Google, None) => setup.google(),
        (Provider::Azure, None) => setup.azure(),
    }
}

impl Setup<'_> {
    fn s3(self, region: &str) -> Result<Box<dyn Client>, Error> {
        check_word("the region", region)?;
        let variables = Variables::of(self.credentials)?;
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(self.bucket)
            .with_region(region)
            // The library panics if the answer to a bulk deletion names another object.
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
        boxed(builder.build())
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
