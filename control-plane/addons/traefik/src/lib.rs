//! The charts and manifests of the packaged Traefik.
