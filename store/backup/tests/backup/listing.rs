//! Listings of services that encode every slash, as Garage and Ceph do.

use skiff_backup::place::BucketConfig;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::support::{bucket, config, names};

/// Answers each request with the page that `page` makes of its first line.
async fn serve(page: fn(&str) -> String) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("its number").port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut lines = BufReader::new(&mut stream).lines();
            let request = lines.next_line().await.expect("a request").unwrap_or_default();
            while lines.next_line().await.expect("a header").is_some_and(|line| !line.is_empty()) {}
            let body = format!(
                "<ListBucketResult><EncodingType>url</EncodingType>{}</ListBucketResult>",
                page(&request)
            );
            let head =
                format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all((head + &body).as_bytes()).await.expect("an answer");
        }
    });
    port
}

fn object(key: &str) -> String {
    format!(
        "<Contents><Key>{key}</Key><Size>9</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
    )
}

#[tokio::test]
async fn snapshots_in_a_folder_are_listed_from_every_page() {
    let port = serve(|request| match request {
        _ if !request.contains("prefix=my%20a%2Bb%2F&") => String::new(),
        _ if request.contains("marker=my%20a%2Bb%2Fs-1") => object("my+a%2Bb%2Fs-2"),
        _ => object("my+a%2Bb%2Fs-1") + "<IsTruncated>true</IsTruncated>",
    })
    .await;
    let place = bucket(BucketConfig { folder: "my a+b".to_owned(), ..config(port) });
    assert_eq!(names(place.as_ref()).await, ["s-1", "s-2"]);
}

#[tokio::test]
async fn a_listing_that_does_not_advance_is_an_error() {
    let port = serve(|_| object("s-1") + "<IsTruncated>true</IsTruncated>").await;
    let error = bucket(config(port)).list().await.expect_err("it is not whole").to_string();
    assert!(error.contains("the same page again"), "{error}");
}
