//! Default credentials, in the order of K3s's chain of minio-go providers: the environment, the
//! shared credentials file (`FileAWSCredentials`), then the machine's IAM role.

use std::collections::HashMap;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};
use object_store::client::HttpClient;
use object_store::{CredentialProvider, RetryConfig, StaticCredentialProvider};

use super::client::{Connector, RoleClient, client};
use super::config::{BucketConfig, amazon_domain, invalid};
use super::container::Container;

/// Variables that hold keys or name a role.
const VARIABLES: [&str; 9] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
];
const MAX_FILE_BYTES: u64 = 1 << 20;
/// Settings of a profile that get credentials in ways that are not supported.
const UNSUPPORTED: [&str; 4] = ["credential_process", "role_arn", "sso_session", "sso_role_name"];

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The credentials for a bucket, whose client is `http`. Sends no request.
pub(super) fn provider(
    config: &BucketConfig,
    http: &reqwest::Client,
) -> crate::Result<AwsCredentialProvider> {
    match (config.access_key.is_empty(), config.secret_key.is_empty()) {
        (true, true) => {
            let role = of_environment(config, http, variable)?;
            let Some(profile) = Profile::choose(variable, std::env::home_dir()) else { return Ok(role) };
            Ok(Arc::new(Chain::new(profile, role)))
        }
        (false, false) => Ok(Arc::new(StaticCredentialProvider::new(AwsCredential {
            key_id: config.access_key.clone(),
            secret_key: config.secret_key.clone(),
            token: Some(config.session_token.clone()).filter(|token| !token.is_empty()),
        }))),
        _ => Err(invalid("the access key and the secret key must be set together")),
    }
}

/// The environment's keys or role.
fn of_environment(
    config: &BucketConfig,
    http: &reqwest::Client,
    variable: impl Fn(&str) -> Option<String>,
) -> crate::Result<AwsCredentialProvider> {
    let is_set = |name: &str| variable(name).is_some();
    let is_web_identity = is_set("AWS_WEB_IDENTITY_TOKEN_FILE") && is_set("AWS_ROLE_ARN");
    let is_local_role = !is_set("AWS_ACCESS_KEY_ID") && !is_web_identity;
    // A proxy would see the credentials of this machine or container, or return those of its own.
    let http = match is_local_role {
        true => client(&BucketConfig { proxy: "none".to_owned(), ..config.clone() })?,
        false => http.clone(),
    };
    if is_local_role
        && !is_set("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
        && !is_set("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")
        && let Some(url) = variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")
    {
        return Ok(Arc::new(Container::new(http, url, variable("AWS_CONTAINER_AUTHORIZATION_TOKEN"))));
    }
    let mut builder = VARIABLES.iter().fold(AmazonS3Builder::new(), |builder, name| {
        match (variable(name), name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>()) {
            (Some(value), Ok(key)) => builder.with_config(key, value),
            _ => builder,
        }
    });
    if let Some(endpoint) = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
        let url = reqwest::Url::parse(&endpoint)
            .ok()
            .filter(|url| url.has_host() && url.as_str().parse::<http::Uri>().is_ok());
        let url = url.ok_or_else(|| invalid("AWS_EC2_METADATA_SERVICE_ENDPOINT is not a URL"))?;
        builder = builder.with_metadata_endpoint(url.as_str().trim_end_matches('/'));
    }
    if !config.session_token.is_empty() {
        builder = builder.with_token(&config.session_token);
    }
    let sts = format!("https://sts.{}.{}", config.region, amazon_domain(&config.region));
    let builder = builder
        .with_bucket_name(&config.bucket)
        .with_config(AmazonS3ConfigKey::StsEndpoint, sts)
        .with_retry(RetryConfig { retry_timeout: config.timeout, ..RetryConfig::default() })
        .with_http_connector(Connector(HttpClient::new(RoleClient(http))));
    Ok(builder.build().map_err(invalid)?.credentials().clone())
}

/// Why a profile gives no keys. Never quotes the file: it holds secrets.
#[derive(Debug, thiserror::Error)]
enum ProfileError {
    #[error("failed to read the file: {0}")]
    Read(#[from] io::Error),
    #[error("the file is larger than {MAX_FILE_BYTES} bytes")]
    TooLarge,
    #[error("profile not found")]
    Missing,
    #[error("{0} is not set")]
    Incomplete(&'static str),
    #[error("{0} is not supported; set aws_access_key_id and aws_secret_access_key")]
    Unsupported(&'static str),
}

/// A profile of the shared credentials file.
#[derive(Debug, Clone)]
struct Profile {
    file: PathBuf,
    name: String,
    /// A variable has named the file or the profile.
    is_explicit: bool,
}

impl Profile {
    /// The profile to use; none if the environment has keys, which take precedence.
    fn choose(variable: impl Fn(&str) -> Option<String>, home: Option<PathBuf>) -> Option<Profile> {
        if variable("AWS_ACCESS_KEY_ID").is_some() {
            return None;
        }
        let (file, name) = (variable("AWS_SHARED_CREDENTIALS_FILE"), variable("AWS_PROFILE"));
        Some(Profile {
            is_explicit: file.is_some() || name.is_some(),
            file: file.map(PathBuf::from).or_else(|| Some(home?.join(".aws/credentials")))?,
            name: name.unwrap_or_else(|| "default".to_owned()),
        })
    }

    /// Blocks.
    fn read(&self) -> Result<AwsCredential, ProfileError> {
        let mut bytes = Vec::new();
        std::fs::File::open(&self.file)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > MAX_FILE_BYTES {
            return Err(ProfileError::TooLarge);
        }
        let text = String::from_utf8_lossy(&bytes);
        let section =
            section(&text, &self.name).or_else(|| section(&text, &format!("profile {}", self.name)));
        let section = section.ok_or(ProfileError::Missing)?;
        let get =
            |key: &str| section.get(key).filter(|value| !value.is_empty()).map(|value| (*value).to_owned());
        let need = |key: &'static str| {
            let unsupported = UNSUPPORTED.into_iter().find(|setting| section.contains_key(*setting));
            get(key).ok_or(unsupported.map_or(ProfileError::Incomplete(key), ProfileError::Unsupported))
        };
        Ok(AwsCredential {
            key_id: need("aws_access_key_id")?,
            secret_key: need("aws_secret_access_key")?,
            token: get("aws_session_token"),
        })
    }
}

/// The settings of one section of an INI file, by their names in lower case.
fn section<'a>(text: &'a str, name: &str) -> Option<HashMap<String, &'a str>> {
    let (mut found, mut is_inside) = (None, false);
    for line in text.trim_start_matches('\u{feff}').lines() {
        let line = without_comment(line).trim();
        if let Some(header) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            is_inside = header.trim() == name;
        }
        if is_inside {
            let settings = found.get_or_insert_with(HashMap::new);
            if let Some((key, value)) = line.split_once(['=', ':']) {
                settings.insert(key.trim().to_ascii_lowercase(), unquoted(value.trim()));
            }
        }
    }
    found
}

/// A comment starts a line or follows whitespace; elsewhere `#` and `;` belong to a secret.
fn without_comment(line: &str) -> &str {
    let begins = |at: &usize| line[..*at].chars().next_back().is_none_or(char::is_whitespace);
    line.match_indices(['#', ';']).map(|(at, _)| at).find(begins).map_or(line, |at| &line[..at])
}

fn unquoted(value: &str) -> &str {
    ['"', '\''].iter().find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote)).unwrap_or(value)
}

/// A profile's keys, or else the role's. The file is read for each request, so rotated keys apply at once.
#[derive(Debug)]
struct Chain {
    profile: Profile,
    role: AwsCredentialProvider,
    has_warned: AtomicBool,
}

impl Chain {
    fn new(profile: Profile, role: AwsCredentialProvider) -> Self {
        Self { profile, role, has_warned: AtomicBool::new(false) }
    }
}

#[async_trait]
impl CredentialProvider for Chain {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let profile = self.profile.clone();
        let read = tokio::task::spawn_blocking(move || profile.read()).await;
        let problem = match read.unwrap_or_else(|error| Err(io::Error::other(error).into())) {
            Ok(credential) => return Ok(Arc::new(credential)),
            Err(problem) => problem,
        };
        let Profile { file, name, is_explicit } = &self.profile;
        let is_absent =
            matches!(&problem, ProfileError::Read(error) if error.kind() == io::ErrorKind::NotFound);
        let problem = format!("no credentials for profile {name:?} in {}: {problem}", file.display());
        if (*is_explicit || !is_absent) && !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!("{problem}; using the machine's IAM role");
        }
        self.role.get_credential().await.map_err(|error| object_store::Error::Generic {
            store: "S3",
            source: format!("no access key is set; {problem}; and no IAM role: {error}").into(),
        })
    }
}

#[cfg(test)]
#[path = "credentials_tests.rs"]
mod tests;
