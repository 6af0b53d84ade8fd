//! Logins that sqlx cannot do by itself.

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use ring::signature::{ED25519, UnparsedPublicKey};
use skiff_sql::db::DbErrorKind;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{administer, as_user, assert_names, connect};
use crate::base::Base;

/// The login fails, in a way that no server retries.
async fn assert_denied(base: &Base, part: &str) {
    let error = connect(base).await.err().expect("no login");
    assert_eq!(error.kind(), DbErrorKind::Denied, "{error}");
    assert_names(&error.to_string(), &[part]);
}

async fn ed25519_works(base: Base) {
    administer(&base, "INSTALL SONAME 'auth_ed25519'").await;
    for password in ["x".to_owned(), "pässword".repeat(9)] {
        let user =
            format!("CREATE OR REPLACE USER edwards IDENTIFIED VIA ed25519 USING PASSWORD('{password}')");
        administer(&base, &format!("{user}; GRANT ALL ON * TO edwards")).await;
        administer(&as_user(&base, &format!("edwards:{password}")), "DO 1").await;
    }
    assert_denied(&as_user(&base, "edwards:wrong"), "Access denied").await;
}

async fn credentials_that_fail_saslprep_work(base: Base) {
    let encoded = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    for (user, password) in [
        ("emoji", "key\u{1f511}"),
        ("tab", "a\tb"),
        ("newer_letter", "\u{1d43}"),
        ("nothing_left", "\u{ad}"),
        ("\u{5d0}", "\u{fb01}"),
    ] {
        administer(&base, &format!("CREATE ROLE \"{user}\" LOGIN PASSWORD '{password}'")).await;
        administer(&as_user(&base, &format!("{}:{}", encoded(user), encoded(password))), "SELECT 1").await;
    }
    assert_denied(&as_user(&base, "tab:a%09c"), "28P01").await;
}

crate::on_each! { @kind mariadb MariaDb ed25519_works }
crate::on_each! { @kind postgres Postgres credentials_that_fail_saslprep_work }

/// The salt and public key that MariaDB 11.8 stored for the password `secret`.
const PARSEC: [&str; 2] = ["6FPdDCR5hEJC7wYQYq1XkqG3", "a6XWRPLSA9wl8gleWhWyV/KSS/7rL+dzZD4Oe2dT/us"];
const SCRAMBLE: [u8; 32] = [7; 32];

/// Sends a packet and reads the reply.
async fn exchange(stream: &mut TcpStream, sequence: u8, parts: &[&[u8]]) -> std::io::Result<Vec<u8>> {
    let body = parts.concat();
    stream.write_all(&[&[body.len() as u8, 0, 0, sequence][..], &body[..]].concat()).await?;
    let header = stream.read_u32_le().await?;
    assert_eq!(header >> 24, u32::from(sequence) + 1);
    let mut reply = vec![0; header as usize & 0xff_ffff];
    stream.read_exact(&mut reply).await?;
    Ok(reply)
}

/// Switches to `plugin`, goes on as PARSEC does, and denies the login with its verdict on the signature.
async fn serve(mut stream: TcpStream, plugin: &str, before_salt: &[u8]) -> std::io::Result<Vec<u8>> {
    let greeting = b"\x0a11.8.0-MariaDB\0\x01\0\0\0abcdefgh\0\xfe\xf7\x2d\x02\0\xff\x81\x15";
    exchange(&mut stream, 0, &[greeting, &[0; 10], b"ijklmnopqrst\0mysql_native_password\0"]).await?;
    assert!(exchange(&mut stream, 2, &[b"\xfe", plugin.as_bytes(), b"\0", &SCRAMBLE]).await?.is_empty());
    let [salt, key] = PARSEC.map(|text| BASE64_STANDARD_NO_PAD.decode(text).unwrap());
    let response = exchange(&mut stream, 4, &[before_salt, &salt]).await?;
    let signed = [&SCRAMBLE[..], &response[..32]].concat();
    let verdict = UnparsedPublicKey::new(&ED25519, key).verify(&signed, &response[32..]);
    exchange(&mut stream, 6, &[b"\xff\x15\x04#28000", format!("valid={}", verdict.is_ok()).as_bytes()]).await
}

#[tokio::test]
async fn parsec_signs_and_other_plugins_are_named() {
    for (plugin, before_salt, expected) in [
        ("parsec", "P\0", "valid=true"),
        ("parsec", "\x01P\0", "valid=true"),
        ("parsec", "P\x01", "valid=false"),
        ("parsec", "P\x7f", "iteration count"),
        ("dialog", "", "plugin dialog is not supported"),
        ("mysql_clear_password", "", "allowCleartextPasswords"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base =
            Base::at(&format!("mysql://u:secret@tcp({})/db?tls=false", listener.local_addr().unwrap()));
        let mock = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, plugin, before_salt.as_bytes()));
            }
        });
        assert_denied(&base, expected).await;
        mock.abort();
    }
}
