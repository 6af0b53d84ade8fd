//! An S3 bucket of SeaweedFS, on a host of its own.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_test_support::hosts::done;
use skiff_test_support::needs::Need;
use skiff_testbed::eventually;

use crate::drive::machine::{Machine, quote};

const NAME: &str = "backups";
const PORT: u16 = 9000;
const ACCESS_KEY: &str = "owner";
const SECRET_KEY: &str = "secret";

pub(super) struct Bucket(Machine);

impl Bucket {
    pub(super) fn start(machine: Machine) -> Bucket {
        let credentials = json!([{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}]);
        let users =
            json!({"identities": [{"name": "owner", "credentials": credentials, "actions": ["Admin"]}]});
        machine.write("/run/users.json", users.to_string());
        // Its sockets have fixed names in /tmp, which hosts share. The program itself may be below /tmp.
        machine.spawn(&format!(
            "touch /run/weed && mount --bind {} /run/weed && mount -t tmpfs tmpfs /tmp && cd /tmp && \
             exec /run/weed server -dir=. -ip={} -master.telemetry=false -master.peers=none \
             -master.volumeSizeLimitMB=50 -volume.max=20 -s3 -s3.port={PORT} -s3.port.iceberg=0 \
             -s3.config=/run/users.json",
            quote(&Need::SeaweedFs.program("weed")),
            machine.address()
        ));
        let bucket = Bucket(machine);
        eventually("SeaweedFS listens", || {
            std::net::TcpStream::connect(bucket.endpoint()).map_err(|error| error.to_string())
        });
        eventually("the bucket is created", || bucket.request("PUT"));
        bucket
    }

    fn endpoint(&self) -> String {
        format!("{}:{PORT}", self.0.address())
    }

    /// For a server's config file.
    pub(super) fn settings(&self) -> Value {
        json!({
            "etcd-s3": true,
            "etcd-s3-endpoint": self.endpoint(),
            "etcd-s3-insecure": true,
            "etcd-s3-bucket": NAME,
            "etcd-s3-access-key": ACCESS_KEY,
            "etcd-s3-secret-key": SECRET_KEY,
        })
    }

    /// The first 1,000, which no sequence exceeds.
    pub(super) fn keys(&self) -> BTreeSet<String> {
        let listing = eventually("the bucket is listed", || self.request("GET"));
        listing.split("<Key>").filter_map(|rest| Some(rest.split_once("</Key>")?.0.to_owned())).collect()
    }

    fn request(&self, method: &str) -> Result<String, String> {
        let mut curl = self.0.command("curl");
        curl.args([
            "-sS",
            "--fail-with-body",
            "-m",
            "60",
            "-X",
            method,
            "--aws-sigv4",
            "aws:amz:us-east-1:s3",
        ]);
        curl.args([
            "-u",
            &format!("{ACCESS_KEY}:{SECRET_KEY}"),
            &format!("http://{}/{NAME}", self.endpoint()),
        ]);
        done(&mut curl).map_err(|error| error.to_string())
    }
}
