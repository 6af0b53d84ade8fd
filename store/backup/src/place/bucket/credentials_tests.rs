use std::path::Path;

use super::*;

/// A fake metadata service.
#[derive(Debug)]
struct Role(Option<&'static str>);

#[async_trait]
impl CredentialProvider for Role {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let key_id = self.0.ok_or(object_store::Error::Generic { store: "test", source: "none".into() })?;
        Ok(Arc::new(AwsCredential { key_id: key_id.to_owned(), secret_key: String::new(), token: None }))
    }
}

fn chain(file: &Path, name: &str, role: Option<&'static str>) -> Chain {
    Chain::new(
        Profile { file: file.to_owned(), name: name.to_owned(), is_explicit: true },
        Arc::new(Role(role)),
    )
}

#[test]
fn variables_choose_the_file_and_the_profile() {
    let chosen = |set: &[(&str, &str)]| {
        let variable =
            |name: &str| set.iter().find(|(set, _)| *set == name).map(|(_, value)| (*value).to_owned());
        let profile = Profile::choose(variable, Some("/home/u".into()))?;
        Some(format!("{} {}", profile.file.display(), profile.name))
    };
    assert_eq!(chosen(&[]).unwrap(), "/home/u/.aws/credentials default");
    assert_eq!(chosen(&[("AWS_PROFILE", "p"), ("AWS_SHARED_CREDENTIALS_FILE", "/c")]).unwrap(), "/c p");
    assert_eq!(chosen(&[("AWS_PROFILE", "p"), ("AWS_ACCESS_KEY_ID", "k")]), None);
}

#[tokio::test]
async fn files_are_read_as_people_save_them() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = "\u{feff}[default]\r\naws_access_key_id=a\r\naws_secret_access_key = b/+c=\r\n\r\n\
                # aws_session_token = old\r\n[ backup ] ; ours\r\n  AWS_ACCESS_KEY_ID: \"d\"\r\n\
                aws_secret_access_key = e#f;g # rotated\r\naws_session_token = 'h=='\r\n\
                [profile other]\naws_access_key_id = i\naws_secret_access_key = j";
    std::fs::write(&file, text).unwrap();
    for (name, expected) in [
        ("default", ("a", "b/+c=", None)),
        ("backup", ("d", "e#f;g", Some("h=="))),
        ("other", ("i", "j", None)),
    ] {
        let found = chain(file.path(), name, Some("role")).get_credential().await.unwrap();
        assert_eq!((found.key_id.as_str(), found.secret_key.as_str(), found.token.as_deref()), expected);
    }
}

#[tokio::test]
async fn the_file_counts_before_the_role_as_soon_as_it_is_there() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("credentials");
    let chain = chain(&file, "default", Some("role"));
    assert_eq!(chain.get_credential().await.unwrap().key_id, "role");
    for key in ["first", "rotated"] {
        std::fs::write(&file, format!("[default]\naws_access_key_id={key}\naws_secret_access_key=s"))
            .unwrap();
        assert_eq!(chain.get_credential().await.unwrap().key_id, key);
    }
}

#[tokio::test]
async fn an_error_names_the_cause_and_no_secret() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (text, cause) in [
        ("[other]\naws_secret_access_key=hunter2".to_owned(), "profile not found"),
        ("[p]\naws_secret_access_key=hunter2".to_owned(), "aws_access_key_id is not set"),
        ("[p]\ncredential_process=get hunter2".to_owned(), "credential_process is not supported"),
        ("hunter2\n".repeat(200_000), "larger than"),
    ] {
        std::fs::write(&file, text).unwrap();
        let error = chain(file.path(), "p", None).get_credential().await.unwrap_err().to_string();
        assert!(error.contains(cause) && error.contains("\"p\"") && !error.contains("hunter2"), "{error}");
    }
}

/// Serves a role on loopback, as a container's agent and a metadata service do. Returns its URL and its requests.
async fn serve_role() -> (String, Arc<std::sync::Mutex<Vec<String>>>) {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let requests = Arc::new(std::sync::Mutex::new(Vec::new()));
    let seen = requests.clone();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap().into());
            }
            let keys = r#"{"AccessKeyId":"id","SecretAccessKey":"s","Token":"t","Expiration":"2100-01-01T00:00:00Z"}"#;
            let body = if head.contains("/role ") { keys } else { "role" };
            seen.lock().unwrap().push(head);
            stream
                .write_all(format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}").as_bytes())
                .await
                .unwrap();
        }
    });
    (url, requests)
}

#[tokio::test]
async fn roles_need_no_token_file_and_bypass_the_proxy() {
    let (proxy, proxied) = serve_role().await;
    let config = BucketConfig { bucket: "b".to_owned(), proxy, ..BucketConfig::default() };
    for (in_container, count, first) in
        [(true, 1, "authorization: Basic abc"), (false, 3, "PUT /latest/api/token")]
    {
        let (url, requests) = serve_role().await;
        let variable = |name: &str| match name {
            // Always set, so that no fallback leaves the mock.
            "AWS_EC2_METADATA_SERVICE_ENDPOINT" => Some(url.clone()),
            "AWS_CONTAINER_CREDENTIALS_FULL_URI" if in_container => Some(format!("{url}/role")),
            "AWS_CONTAINER_AUTHORIZATION_TOKEN" => Some("Basic abc".to_owned()),
            _ => None,
        };
        let role = of_environment(&config, &client(&config).unwrap(), variable).unwrap();
        for _ in 0..2 {
            assert_eq!(role.get_credential().await.unwrap().key_id, "id");
        }
        let requests = requests.lock().unwrap();
        assert!(requests.len() == count && requests[0].contains(first), "{requests:?}");
    }
    assert!(proxied.lock().unwrap().is_empty());
}
