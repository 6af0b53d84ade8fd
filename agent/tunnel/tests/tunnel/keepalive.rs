//! Who is not heard of is given up; time is paused.

use std::sync::Arc;
use std::time::Duration;

use skiff_tunnel::{Announcement, End, Options, RefuseAll, Tunnel, TunnelError};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::watch;

use crate::hostile::{hello, message};
use crate::support::{Echo, target, tunnels, tunnels_over};

#[tokio::test(start_paused = true)]
async fn a_quiet_tunnel_stays_up() {
    let (a, b) = tunnels(Options::default(), Echo, Echo).await;
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!((a.end(), b.end()), (None, None));
    let mut stream = a.open(target()).await.unwrap();
    stream.write_all(b"x").await.unwrap();
    assert_eq!(stream.read_u8().await.unwrap(), b'x');
}

/// Copies until it is told to stop, and then keeps both connections open.
async fn relay(mut a: DuplexStream, mut b: DuplexStream, mut stop: watch::Receiver<bool>) {
    tokio::select! {
        _ = tokio::io::copy_bidirectional(&mut a, &mut b) => {}
        _ = stop.wait_for(|stop| *stop) => {}
    }
    std::future::pending::<()>().await;
}

#[tokio::test(start_paused = true)]
async fn an_end_that_falls_silent_is_given_up() {
    let ((a, a2), (b, b2)) = (duplex(4096), duplex(4096));
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(relay(a2, b2, stopped));
    let (a, b) = tunnels_over(a, b, Options::default(), Echo, Echo).await;
    let mut stream = a.open(target()).await.unwrap();
    stop.send_replace(true);
    let silent = TunnelError::Silent("sent nothing within the keepalive timeout");
    assert_eq!((a.ended().await, b.ended().await), (silent.clone(), silent));
    assert!(stream.read_u8().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn whoever_never_says_hello_is_given_up() {
    let (a, _b) = duplex(4096);
    let started = Tunnel::start(a, End::Server, Options::default(), Arc::new(RefuseAll)).await;
    assert_eq!(started.unwrap_err(), TunnelError::Silent("did not send its hello in time"));
}

#[tokio::test(start_paused = true)]
async fn an_end_that_talks_but_takes_nothing_is_given_up() {
    let (a, mut b) = duplex(128);
    let starting = tokio::spawn(Tunnel::start(a, End::Server, Options::default(), Arc::new(RefuseAll)));
    b.write_all(&hello()).await.unwrap();
    let tunnel = starting.await.unwrap().unwrap();
    let ping = [&[8, 0, 0, 0, 0][..], &1u64.to_be_bytes()].concat();
    // Each is answered, and no answer is read.
    let talk = async {
        while b.write_all(&message(2, ping.len() as u64, &ping)).await.is_ok() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        why = tunnel.ended() => assert_eq!(why, TunnelError::Silent("stopped reading")),
        () = talk => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_ping_confirms_the_latest_announcement_while_the_peer_responds() {
    let ((a, a2), (b, b2)) = (duplex(4096), duplex(4096));
    let (stop, stopped) = watch::channel(false);
    let _relay = tokio::spawn(relay(a2, b2, stopped));
    let (a, b) = tunnels_over(a, b, Options::default(), Echo, Echo).await;
    let mut announcement = Announcement::default();
    (announcement.ready, announcement.servers_revision) = (false, 7);
    assert!(b.announce(announcement));
    a.ping().await;
    assert_eq!(*a.announcements().borrow(), announcement);
    stop.send_replace(true);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(tokio::time::timeout(Duration::from_secs(10), a.ping()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_peer_of_version_1_gets_no_announcement() {
    let (mut old, b) = duplex(4096);
    old.write_all(&hello()).await.unwrap();
    let server = Tunnel::start(b, End::Server, Options::default(), Arc::new(RefuseAll)).await.unwrap();
    assert!(old.read(&mut [0; 512]).await.unwrap() > 0, "its hello");
    assert!(!server.announce(Announcement::default()));
    assert!(tokio::time::timeout(Duration::from_secs(10), old.read_u8()).await.is_err());
}
