//! The audit log of a test's cluster. A request that a controller's role does not allow fails the test.

use std::io::Write;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use skiff_apiserver::audit::Audit;

const POLICY: &str = "{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived], \
                      rules: [{level: None, userGroups: ['system:masters']}, {level: Metadata}]}";
const FORBIDDEN: &str = r#""authorization.k8s.io/decision":"forbid""#;

#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

impl Write for Lines {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        self.0.lock().push(String::from_utf8_lossy(line).into_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

#[derive(Default)]
pub(crate) struct AuditLog(Lines);

impl AuditLog {
    pub(crate) fn backend(&self) -> Audit {
        Audit::new(POLICY.as_bytes(), Box::new(self.0.clone())).unwrap()
    }

    pub(crate) fn events(&self) -> Vec<Value> {
        self.0.0.lock().iter().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    pub(crate) fn take_forbidden(&self) -> String {
        self.0.0.lock().extract_if(.., |line| line.contains(FORBIDDEN)).collect()
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        let forbidden = self.take_forbidden();
        print!("{forbidden}");
        assert!(forbidden.is_empty() || std::thread::panicking(), "no role allows the requests above");
    }
}
