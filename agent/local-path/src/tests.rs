use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use super::*;
use crate::records::State;

const A: &str = "pvc-aaaaaaaa-0000-0000-0000-000000000000";
const B: &str = "pvc-bbbbbbbb-0000-0000-0000-000000000000";

struct Node {
    top: tempfile::TempDir,
    volumes: Arc<Volumes>,
}

impl Node {
    fn new() -> Node {
        let top = tempfile::tempdir().unwrap();
        Node { volumes: Volumes::new(top.path().join("records")), top }
    }

    fn path(&self, below: &str) -> PathBuf {
        self.top.path().join(below)
    }

    fn write(&self, file: &str) {
        fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        fs::write(self.path(file), "data").unwrap();
    }

    fn run(&self, volume: &str, operation: Operation) -> Response {
        let response = self.volumes.run(&Request { volume: volume.to_owned(), operation });
        response.unwrap_or_else(|error| Response::Failed(error.to_string()))
    }

    fn create(&self, volume: &str, directory: &str) -> Response {
        self.run(volume, Operation::Create { base: self.path("base"), directory: directory.into(), bytes: 1 })
    }

    fn delete(&self, volume: &str, directory: &str) -> Response {
        self.run(volume, Operation::Delete { path: self.path("base").join(directory), adopt: false })
    }

    fn created(&self, directory: &str, existed: bool) -> Response {
        Response::Created { path: self.path("base").join(directory), existed }
    }

    fn set_state(&self, volume: &str, state: State) {
        let mut record = self.volumes.records.get(volume).unwrap().unwrap();
        record.state = state;
        self.volumes.records.put(volume, &record).unwrap();
    }

    fn is_clean(&self) -> bool {
        let is_empty = |below| fs::read_dir(self.path(below)).map_or(true, |mut all| all.next().is_none());
        is_empty("base") && is_empty("records")
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[track_caller]
fn assert_says(response: Response, kind: &str, part: &str) {
    let text = format!("{response:?}");
    assert!(text.starts_with(kind) && text.contains(part), "{text}");
}

#[test]
fn volumes_are_created_and_deleted_with_their_parents() {
    let node = Node::new();
    assert_eq!(node.create(A, "ns/a"), node.created("ns/a", false));
    assert_eq!(node.create(A, "other"), node.created("ns/a", false), "the first path stands");
    assert_eq!(node.create(B, "./ns//b/"), node.created("ns/b", false));
    assert_eq!(["base", "base/ns/a", "records"].map(|path| mode(&node.path(path))), [0o700, 0o777, 0o700]);
    node.write("base/ns/a/deep/file");
    node.write("outside/file");
    symlink(node.path("outside"), node.path("base/ns/a/link")).unwrap();
    assert_says(node.delete(A, "ns/b"), "Failed", "but its directory is");
    for (volume, directory) in [(A, "ns/a"), (A, "ns/a"), (B, "ns/b")] {
        assert_eq!(node.delete(volume, directory), Response::Done);
    }
    assert!(node.is_clean() && node.path("outside/file").exists());
}

#[test]
fn a_directory_that_was_there_before_is_neither_changed_nor_deleted() {
    let node = Node::new();
    node.write("base/old/file");
    for path in ["base", "base/old"] {
        fs::set_permissions(node.path(path), fs::Permissions::from_mode(0o751)).unwrap();
    }
    assert_eq!(node.create(A, "old"), node.created("old", true));
    assert_says(node.delete(A, "old"), "Kept", "existed before");
    assert_says(node.delete(A, "old"), "Kept", "is not recorded");
    assert_eq!(["base", "base/old"].map(|path| mode(&node.path(path))), [0o751; 2]);
    assert!(node.path("base/old/file").exists());
}

#[test]
fn paths_that_leave_the_base_are_refused_and_no_size_is() {
    let node = Node::new();
    for directory in ["../x", "a/../../x", node.path("x").to_str().unwrap(), "", "."] {
        assert_says(node.create(A, directory), "Refused", "does not stay below its base");
    }
    assert_says(node.create(A, &"x".repeat(256)), "Refused", "at most");
    assert_says(node.create("../x", "a"), "Failed", "invalid volume name");
    let create = |base, directory: &str, bytes| {
        node.run(A, Operation::Create { base: node.path(base), directory: directory.into(), bytes })
    };
    assert_says(create("", "records", 1), "Refused", "records of its volumes");
    assert!(node.is_clean() && !node.path("x").exists());
    assert_eq!(create("base", "a", u64::MAX), node.created("a", false));
}

#[test]
fn only_the_base_may_be_a_symbolic_link() {
    let node = Node::new();
    node.write("outside/a/file");
    fs::create_dir(node.path("disk")).unwrap();
    symlink(node.path("disk"), node.path("base")).unwrap();
    symlink(node.path("outside"), node.path("disk/link")).unwrap();
    for directory in ["link", "link/new"] {
        assert_says(node.create(A, directory), "Refused", "symbolic link");
    }
    assert_eq!(node.create(A, "ns/a"), node.created("ns/a", false));
    fs::remove_dir_all(node.path("disk/ns")).unwrap();
    symlink(node.path("outside"), node.path("disk/ns")).unwrap();
    assert_says(node.delete(A, "ns/a"), "Failed", "symbolic link");
    assert!(node.path("outside/a/file").exists() && !node.path("outside/new").exists());
}

#[test]
fn no_volume_deletes_the_data_of_another() {
    let node = Node::new();
    node.create(A, "ns/a");
    node.write("base/ns/a/file");
    for directory in ["ns", "ns/a/b"] {
        assert_says(node.create(B, directory), "Refused", A);
    }
    assert_eq!(node.create(B, "ns/a"), node.created("ns/a", true));
    assert_says(node.delete(A, "ns/a"), "Kept", B);
    assert!(node.path("base/ns/a/file").exists());

    fs::remove_dir_all(node.path("base/ns/a")).unwrap();
    assert_eq!(node.create(A, "ns/a"), node.created("ns/a", false), "the record of B is stale");
    assert_eq!(node.delete(A, "ns/a"), Response::Done);
    assert!(node.is_clean());
}

#[test]
fn a_creation_that_was_killed_at_any_step_is_finished_or_undone() {
    // What is still missing after each step.
    for missing in [Some("base"), Some("base/ns"), Some("base/ns/a"), None] {
        for abort in [false, true] {
            let node = Node::new();
            node.create(A, "ns/a");
            node.set_state(A, State::Creating);
            fs::set_permissions(node.path("base/ns/a"), fs::Permissions::from_mode(0o755)).unwrap();
            missing.inspect(|path| fs::remove_dir_all(node.path(path)).unwrap());
            node.write(&format!("records/{A}.tmp"));
            if abort {
                assert_eq!(node.run(A, Operation::Abort), Response::Done);
            } else {
                assert_eq!(node.create(A, "ns/a"), node.created("ns/a", false));
                assert_eq!(mode(&node.path("base/ns/a")), 0o777);
                assert_eq!(node.delete(A, "ns/a"), Response::Done);
            }
            assert!(node.is_clean(), "{missing:?} {abort}");
        }
    }
}

#[test]
fn data_that_appears_during_an_interrupted_creation_is_kept() {
    let node = Node::new();
    node.create(A, "a");
    node.set_state(A, State::Creating);
    node.write("base/a/file");
    assert_eq!(node.create(A, "a"), node.created("a", true));
    node.create(B, "b");
    node.write("base/b/file");
    assert_eq!(node.run(B, Operation::Abort), Response::Done);
    assert!(node.path("base/a/file").exists() && node.path("base/b/file").exists());
}

#[test]
fn a_deletion_that_was_killed_at_any_step_is_finished() {
    for missing in [None, Some("base/ns/a/x"), Some("base/ns/a"), Some("base/ns")] {
        let node = Node::new();
        node.create(A, "ns/a");
        node.write("base/ns/a/x/file");
        node.set_state(A, State::Deleting);
        missing.inspect(|path| fs::remove_dir_all(node.path(path)).unwrap());
        assert_says(node.create(B, "ns/a"), "Refused", A);
        assert_eq!(node.delete(A, "ns/a"), Response::Done);
        assert!(node.is_clean(), "{missing:?}");
    }
}

#[test]
fn a_directory_of_the_real_provisioner_is_adopted_by_its_name() {
    let node = Node::new();
    let own = format!("base/{A}_ns_claim");
    let delete =
        |volume, path: &str, adopt| node.run(volume, Operation::Delete { path: node.path(path), adopt });
    node.write(&format!("{own}/file"));
    for response in [delete(A, &own, false), delete(B, &own, true), delete(A, "base", true)] {
        assert_says(response, "Kept", "is not recorded");
    }
    assert_eq!(delete(A, &own, true), Response::Done);
    assert!(node.is_clean());
}

#[test]
fn records_of_version_1_are_read_and_others_block_only_their_volume() {
    let node = Node::new();
    node.create(B, "b");
    node.write("base/a/file");
    let (file, path) = (node.path(&format!("records/{A}.json")), node.path("base/a"));
    for (text, cause) in [("{", "EOF"), (r#"{"version":2}"#, "version 2")] {
        fs::write(&file, text).unwrap();
        assert_says(node.delete(A, "a"), "Failed", cause);
        assert_eq!(node.delete(B, "b"), Response::Done);
    }
    let real_path = path.canonicalize().unwrap();
    let record =
        format!(r#"{{"version":1,"state":"created","path":{path:?},"realPath":{real_path:?},"parents":[]}}"#);
    fs::write(&file, record).unwrap();
    assert_eq!(node.delete(A, "a"), Response::Done);
    assert!(node.is_clean());
}

#[test]
fn volumes_move_with_their_base() {
    for is_of_earlier_release in [false, true] {
        let node = Node::new();
        for (volume, directory) in [(A, "ns/a"), (B, "b")] {
            node.create(volume, directory);
            node.write(&format!("base/{directory}/file"));
            let mut record = node.volumes.records.get(volume).unwrap().unwrap();
            record.base.take_if(|_| is_of_earlier_release);
            node.volumes.records.put(volume, &record).unwrap();
        }
        fs::rename(node.path("base"), node.path("unmounted")).unwrap();
        symlink("ssd", node.path("base")).unwrap();
        assert_says(node.delete(B, "b"), "Failed", "symbolic link");
        fs::rename(node.path("unmounted"), node.path("ssd")).unwrap();
        assert_eq!(node.delete(B, "b"), Response::Done);
        assert_says(node.create(B, "ns/a/b"), "Refused", A);
        assert_eq!(node.create(B, "ns/b"), node.created("ns/b", false));

        // A second move, which leaves a copy.
        fs::rename(node.path("ssd"), node.path("larger")).unwrap();
        node.write("ssd/ns/b/file");
        fs::remove_file(node.path("base")).unwrap();
        symlink("larger", node.path("base")).unwrap();
        assert_eq!([node.delete(A, "ns/a"), node.delete(B, "ns/b")], [Response::Done, Response::Done]);
        assert!(node.is_clean() && node.path("ssd/ns/b/file").exists());
    }
}

#[test]
fn a_move_exposes_neither_a_shared_directory_nor_the_target_of_a_link() {
    let node = Node::new();
    node.create(A, "a");
    node.create(B, "a");
    node.write("base/a/file");
    fs::rename(node.path("base"), node.path("ssd")).unwrap();
    symlink("ssd", node.path("base")).unwrap();
    assert_says(node.delete(A, "a"), "Kept", B);
    node.create(A, "link");
    fs::remove_dir(node.path("ssd/link")).unwrap();
    symlink("a", node.path("ssd/link")).unwrap();
    assert_says(node.delete(A, "link"), "Kept", "symbolic link");
    assert!(node.path("ssd/link/file").exists());
}

impl Node {
    /// Creates a volume with a file, and deletes it to be kept for an hour.
    fn add_kept(&self, volume: &str, directory: &str) {
        self.create(volume, directory);
        self.write(&format!("base/{directory}/file"));
        assert_eq!(self.keep(volume, directory), Response::Done);
    }

    fn keep(&self, volume: &str, directory: &str) -> Response {
        self.run(
            volume,
            Operation::Keep { path: self.path("base").join(directory), adopt: true, seconds: 3600 },
        )
    }

    fn undelete(&self, volume: &str, directory: &str, dry_run: bool) -> Response {
        self.run(volume, Operation::Undelete { path: self.path("base").join(directory), dry_run })
    }

    fn confirm(&self, at: u64) {
        let volumes = vec![A.to_owned(), B.to_owned()];
        assert_eq!(self.run("", Operation::ConfirmDeleted { volumes, at }), Response::Done);
    }

    fn change_kept(&self, volume: &str, change: fn(&mut records::Kept)) {
        let mut record = self.volumes.records.get(volume).unwrap().unwrap();
        change(record.kept.as_mut().unwrap());
        self.volumes.records.put(volume, &record).unwrap();
    }
}

#[test]
fn a_kept_directory_frees_its_path_and_returns_once_that_is_free_again() {
    let node = Node::new();
    node.add_kept(A, "ns/a");
    assert_eq!(node.run("", Operation::List), Response::Listed(Vec::new()), "it is no orphan");
    assert_says(node.create(B, &format!("ns/.deleted-{A}")), "Refused", "overlaps");
    assert_eq!(node.create(B, "ns/a"), node.created("ns/a", false));
    for late in [node.keep(A, "ns/a"), node.delete(A, "ns/a"), node.run(A, Operation::Abort)] {
        assert_eq!(late, Response::Done);
    }
    assert_says(node.undelete(A, "ns/a", false), "Failed", B);
    assert_eq!(node.delete(B, "ns/a"), Response::Done);

    assert_eq!(node.undelete(A, "ns/a", true), Response::Recoverable);
    assert!(!node.path("base/ns/a").exists());
    for _ in 0..2 {
        assert_eq!(node.undelete(A, "ns/a", false), Response::Exists(true));
    }
    node.confirm(u64::MAX);
    node.volumes.sweep(u64::MAX, &|_, _| (u64::MAX, 0));
    assert!(node.path("base/ns/a/file").exists());
    assert_eq!(node.delete(A, "ns/a"), Response::Done);
    assert!(node.is_clean());
}

#[test]
fn kept_directories_go_when_they_expire_and_oldest_first_when_the_disk_is_low() {
    let node = Node::new();
    node.add_kept(A, "ns/a");
    node.add_kept(B, "ns/b");
    node.change_kept(B, |kept| kept.since -= 600);
    let older = node.path(&format!("base/ns/.deleted-{B}"));
    node.confirm(keep::now());
    node.volumes.sweep(keep::now(), &|_, _| (0, 0));
    assert!(older.exists());
    node.volumes.sweep(keep::now(), &move |_, _| (if older.exists() { u64::MAX } else { 0 }, 0));
    assert_eq!(node.undelete(B, "ns/b", false), Response::Exists(false));
    assert_eq!(node.undelete(A, "ns/a", true), Response::Recoverable);
    node.confirm(keep::now() + 3600);
    node.volumes.sweep(keep::now() + 3600, &|_, _| (0, 0));
    assert!(node.is_clean());
}

#[test]
fn an_interrupted_rename_loses_nothing_and_a_half_deleted_directory_never_returns() {
    let node = Node::new();
    node.create(A, "a");
    node.write("base/a/file");
    let interrupt = || fs::rename(node.path("base/a"), node.path(&format!("base/.deleted-{A}"))).unwrap();
    interrupt();
    assert_eq!(node.undelete(A, "a", false), Response::Exists(true));
    interrupt();
    assert_eq!(node.keep(A, "a"), Response::Done);
    assert!(node.path(&format!("base/.deleted-{A}/file")).exists());

    node.change_kept(A, |kept| kept.until = 0);
    assert_eq!(node.undelete(A, "a", false), Response::Exists(false));
    node.volumes.sweep(keep::now(), &|_, _| (0, 0));
    assert!(node.is_clean());
}

#[test]
fn a_volume_of_k3s_is_kept_too_and_replaces_no_data() {
    let (node, name) = (Node::new(), format!("{A}_ns_claim"));
    node.write(&format!("base/{name}/file"));
    assert_eq!(node.keep(A, &name), Response::Done);
    node.write(&format!("base/{name}/newer"));
    assert_says(node.undelete(A, &name, false), "Failed", "is not empty");
    fs::remove_file(node.path(&format!("base/{name}/newer"))).unwrap();
    assert_eq!(node.undelete(A, &name, false), Response::Exists(true));
    assert!(node.path(&format!("base/{name}/file")).exists());
}

#[test]
fn nothing_is_deleted_without_a_recent_confirmation() {
    let node = Node::new();
    node.add_kept(A, "a");
    node.change_kept(A, |kept| kept.until = 1000);
    node.volumes.sweep(2000, &|_, _| (u64::MAX, 0));
    node.confirm(999);
    node.volumes.sweep(1001, &|_, _| (0, 0));
    node.volumes.sweep(2000, &|_, _| (u64::MAX, 0));
    assert_eq!(node.undelete(A, "a", true), Response::Recoverable);
    node.confirm(2000);
    node.volumes.sweep(2001, &|_, _| (0, 0));
    assert!(node.is_clean());
}
