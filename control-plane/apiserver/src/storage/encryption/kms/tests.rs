use std::sync::Arc;

use base64::Engine;
use serde_json::json;
use skiff_store_api::watch::{WatchItem, WatchSpec};

use super::*;
use crate::storage::{ContinueToken, EncryptionConfig, Storage};
use crate::testing;

const KEY: &[u8] = b"/registry/secrets/a/b";

/// A plugin that inverts bits.
#[derive(Default)]
struct Plugin {
    key: u8,
    is_down: bool,
    decryptions: usize,
}

impl Plugin {
    fn start(dir: &tempfile::TempDir) -> (Arc<Mutex<Plugin>>, String) {
        let plugin = Arc::new(Mutex::new(Plugin::default()));
        let served = plugin.clone();
        (plugin, testing::plugin(dir, move |method, request| served.lock().respond(method, request)))
    }

    fn respond(&mut self, method: &str, request: &[u8]) -> Option<Vec<u8>> {
        let invert = |bytes: Vec<u8>| bytes.into_iter().map(|byte| !byte).collect::<Vec<u8>>();
        let key_id = self.key.to_string();
        Some(match method {
            _ if self.is_down => return None,
            "/v2.KeyManagementService/Status" => {
                StatusResponse { version: "v2".into(), healthz: "ok".into(), key_id }.encode_to_vec()
            }
            "/v2.KeyManagementService/Encrypt" => {
                let ciphertext = invert(EncryptRequest::decode(request).ok()?.plaintext);
                let annotations = [("kms.example.com".to_owned(), vec![7])].into();
                EncryptResponse { ciphertext, key_id, annotations }.encode_to_vec()
            }
            _ => {
                self.decryptions += 1;
                let request = DecryptRequest::decode(request).ok()?;
                request.annotations.get("kms.example.com")?;
                DecryptResponse { plaintext: invert(request.ciphertext) }.encode_to_vec()
            }
        })
    }
}

#[test]
fn keys_are_derived_as_in_the_first_vector_of_rfc_5869() {
    let bytes = |hex: &str| -> Vec<u8> {
        (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
    };
    let seed = bytes("077709362c2e32df0ddc3f0dc47bba6390b6c73bb50f9c3122ec844ad7c2b3e5");
    let key = bytes("3cb25f25faacd57a90434f64d0362f2a2d2d0a90cf1a5a4c5db02d56ecc4c5bf");
    assert_eq!(derive(&seed, &bytes("f0f1f2f3f4f5f6f7f8f9")), key);
}

#[tokio::test]
async fn a_new_key_makes_values_stale_and_a_short_outage_fails_no_write() {
    let dir = tempfile::tempdir().unwrap();
    let (plugin, socket) = Plugin::start(&dir);
    let kms = Kms::new("p", &socket, Duration::from_secs(60));
    kms.prepare_write().await.unwrap();
    let stored = kms.encrypt(KEY, b"text".to_vec()).unwrap();
    assert!(stored.starts_with(b"k8s:enc:kms:v2:p:") && kms.is_current(&stored));
    assert_eq!(kms.decrypt(b"/registry/secrets/a/other", &stored), None);
    assert!((0..stored.len()).all(|cut| kms.decrypt(KEY, &stored[..cut]).is_none()));

    plugin.lock().key = 1;
    *kms.probe.lock().await = None;
    kms.prepare_write().await.unwrap();
    assert!(!kms.is_current(&stored));
    assert_eq!(kms.decrypt(KEY, &stored).unwrap(), b"text");

    plugin.lock().is_down = true;
    *kms.probe.lock().await = None;
    assert!(kms.check().await.is_err() && kms.prepare_write().await.is_ok());
}

#[tokio::test]
async fn another_server_reads_through_the_plugin_and_an_outage_hides_no_object() {
    let dir = tempfile::tempdir().unwrap();
    let (plugin, socket) = Plugin::start(&dir);
    let kms =
        json!({ "apiVersion": "v2", "name": "p", "endpoint": format!("unix://{socket}"), "timeout": "1m" });
    let file = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
        "resources": [{ "resources": ["secrets"], "providers": [{ "kms": kms }] }],
    });
    let store = testing::store();
    let [writer, reader] = [(); 2].map(|()| {
        let storage = Storage::new(store.clone());
        storage.use_encryption_config(EncryptionConfig::parse(file.to_string().as_bytes()).unwrap());
        storage
    });
    for name in ["a/b", "a/c"] {
        writer.put("secrets", name, 0, b"{}".to_vec(), 0).await.unwrap();
    }
    let start = ContinueToken { start: String::new(), revision: 0 };
    let watch = || reader.watch(WatchSpec { key: KEY.into(), start_revision: 1, ..WatchSpec::default() });

    plugin.lock().is_down = true;
    assert_eq!(reader.get("secrets", "a/b", false).await.unwrap_err().code(), 500);
    assert!(reader.page("secrets", "", &start, 0).await.is_err());
    assert!(reader.put("secrets", "a/d", 0, b"{}".to_vec(), 0).await.is_err());
    assert!(watch().next().await.is_none());

    plugin.lock().is_down = false;
    let Some(WatchItem::Events { events, .. }) = watch().next().await else { panic!("no event") };
    assert_eq!(events[0].kv.as_ref().unwrap().value, "{}");
    let page = reader.page("secrets", "", &start, 0).await.unwrap();
    assert!(page.pairs.len() == 2 && page.pairs.iter().all(|kv| kv.value == "{}"));
    assert_eq!(plugin.lock().decryptions, 1);
}

/// The Secret `default/b` as kube-apiserver 1.34 stored it with such a plugin.
const RECORDED: &str = "\
    azhzOmVuYzprbXM6djI6cDoKmwPKs2nudEwTZQvp1GG5JAGpgrYe7MuDPzV3ZQ+Agqdr7utIps2Mse9gqjOYayT0mLQ+TA8JehRm\
    wagZdF03C3snP2T2ajudhsW7jejEMk/zNlhhp7kRs26n104WDtvHNC/BVdkoAOkuHScATTlKrPIgbXyj7Pvjcg6BzBfUXM02c2sb\
    8AI1nbwGAiOfLE+J6sOPS99xkvKxEKs9M/wEqTN/LZFVHn/j2lp6Hh+3yFHizZ8K2CJz82KK71tsIc38S5piWJKmHBiMp38mdiTp\
    sTs3KwAsAo3zsb/HHsG2wVRH6gNFUaTRyfgfGFgydQlpVXGShPIO1EhDnG2ZzLogw582jRnYbtRFz/p5sFn7dYzKPGkaLC1ccbVl\
    GLllqcKrJD/Wf9QUO2+xvvuyNGCLRsEBwx44fOmUmla0VJ0C6qqUqOJn8ObQHEaPe2ODytTUp6aKfkxkg+NcC5Q4nMlij+CHdJ3j\
    nYCRBeaYU1w1gLLWw0FcTOdQXdSsa1uxYOERGh8L97thcvz18aHry3USk92T9E+K2clTAZizTvcSATAaIKr0OQ18UZ+PcrFkSu1K\
    LV5aYFndpTIB2IJ0ti/94UnGIhQKD2ttcy5leGFtcGxlLmNvbRIBBygB";

#[tokio::test]
async fn a_value_of_kube_apiserver_is_read_and_is_current() {
    let dir = tempfile::tempdir().unwrap();
    let kms = Kms::new("p", &Plugin::start(&dir).1, Duration::from_secs(60));
    let stored = base64::engine::general_purpose::STANDARD.decode(RECORDED).unwrap();
    kms.prepare_read(&stored).await.unwrap();
    assert!(
        kms.decrypt(b"/registry/secrets/default/b", &stored).unwrap().starts_with(br#"{"kind":"Secret""#)
    );
    kms.prepare_write().await.unwrap();
    assert!(kms.is_current(&stored));
}
