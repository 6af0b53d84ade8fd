//! The route of the local-path provisioner.

use crate::node::{Node, text};

#[tokio::test]
async fn the_route_needs_a_permission_of_its_own() {
    let node = Node::start().await;
    for (user, method, status) in [
        ("create:proxy", "POST", 403),
        ("get:local-path", "POST", 403),
        ("get:local-path", "GET", 405),
        // It is let in, but has no body.
        ("create:local-path", "POST", 400),
    ] {
        let headers = [("authorization", &*format!("Bearer token-{user}"))];
        let response = node.connect(None).await.send(&format!("{method} /localPath"), &headers).await;
        assert_eq!(text(response.unwrap()).await.0, status, "{method} as {user}");
    }
}
