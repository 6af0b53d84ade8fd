//! Local volumes that are block devices, on loop devices.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{StatVfsMountFlags, statvfs};
use skiff_kube::core::LocalVolumeSource;
use skiff_volumes::{MountOptions, Mounter, tear_down};

use crate::local::{mount, with_options};
use crate::support::{Node, in_mount_namespace};

/// A blank loop device. The kernel releases it once it is closed and unmounted, however the test ends.
struct Disk {
    path: PathBuf,
    file: File,
}

fn run(program: &str, args: &[&str], path: &Path) -> String {
    let output = Command::new(program).args(args).arg(path).output().unwrap();
    assert!(output.status.success(), "{program}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

impl Disk {
    fn new(node: &Node) -> Disk {
        let image = node.scratch.join("disk.img");
        File::create(&image).unwrap().set_len(16 << 20).unwrap();
        let path = PathBuf::from(run("losetup", &["--find", "--show"], &image).trim());
        let file = File::options().read(true).write(true).open(&path).unwrap();
        run("losetup", &["--detach"], &path);
        Disk { path, file }
    }

    fn content(&self) -> Vec<u8> {
        fs::read(&self.path).unwrap()
    }
}

fn read_only() -> MountOptions {
    let mut options = MountOptions::default();
    options.read_only = true;
    options
}

#[test]
fn a_raw_device_is_linked_in_the_pods_directory_until_its_tear_down() {
    in_mount_namespace(async |node| {
        let disk = Disk::new(node);
        let source = LocalVolumeSource { path: disk.path.to_str().unwrap().to_owned(), fs_type: None };
        let mounter = Mounter::new(node.pod_dir.clone());
        let link = node.pod_dir.join("volumeDevices/kubernetes.io~local-volume/pv");
        assert_eq!(mounter.map_local_device("pv", &source).await.unwrap(), disk.path);

        fs::remove_file(&link).unwrap();
        std::os::unix::fs::symlink("/dev/name-before-the-reboot", &link).unwrap();
        mounter.map_local_device("pv", &source).await.unwrap();
        assert_eq!(fs::read_link(&link).unwrap(), disk.path);

        tear_down(&node.pod_dir).await.unwrap();
        assert!(!node.pod_dir.exists() && disk.path.exists());
    });
}

#[test]
fn a_blank_device_is_formatted_once_and_shared() {
    in_mount_namespace(async |node| {
        let (disk, options) = (Disk::new(node), with_options(&["noexec", "errors=remount-ro"]));
        let pods = ["a", "b", "c"].map(|uid| node.pod_dir.with_file_name(uid));
        let write = async |pod: &Path, name: &str| {
            let path = mount(pod, &disk.path, &options).await.unwrap().path;
            assert!(statvfs(&path).unwrap().f_flag.contains(StatVfsMountFlags::NOEXEC));
            fs::write(path.join(name), name).unwrap();
        };
        tokio::join!(write(&pods[0], "a"), write(&pods[1], "b"));
        let reader = mount(&pods[2], &disk.path, &read_only()).await.unwrap();
        assert!(reader.read_only && reader.path.join("a").exists());
        for pod in &pods {
            tear_down(pod).await.unwrap();
        }
        assert_eq!(node.mount_count(), 0);
        let path = mount(&node.pod_dir, &disk.path, &options).await.unwrap().path;
        assert_eq!(["a", "b"].map(|name| fs::read_to_string(path.join(name)).unwrap()), ["a", "b"]);
    });
}

#[test]
fn a_mounted_filesystem_grows_with_its_device() {
    in_mount_namespace(async |node| {
        let (disk, mounter) = (Disk::new(node), Mounter::new(node.pod_dir.clone()));
        let source = LocalVolumeSource { path: disk.path.display().to_string(), fs_type: None };
        let error = mounter.expand_local("pv", &source).await.unwrap_err();
        assert!(error.to_string().ends_with("is not mounted"), "{error}");
        let path = mounter.local("pv", &source, &MountOptions::default()).await.unwrap().path;
        mounter.expand_local("pv", &source).await.unwrap();

        let blocks = statvfs(&path).unwrap().f_blocks;
        File::options().write(true).open(node.scratch.join("disk.img")).unwrap().set_len(32 << 20).unwrap();
        run("losetup", &["--set-capacity"], &disk.path);
        match mounter.expand_local("pv", &source).await {
            Ok(()) => assert!(statvfs(&path).unwrap().f_blocks > blocks),
            // The kernel asks for CAP_SYS_RESOURCE, which not every test machine has.
            Err(error) => assert!(error.to_string().contains("Permission denied to resize"), "{error}"),
        }
    });
}

#[test]
fn a_device_that_holds_something_else_is_left_as_it_is() {
    in_mount_namespace(async |node| {
        let disk = Disk::new(node);
        let refuses = async |fs_type: Option<&str>, options: MountOptions, cause: &str| {
            let before = disk.content();
            let source =
                LocalVolumeSource { path: disk.path.display().to_string(), fs_type: fs_type.map(Into::into) };
            let error = Mounter::new(node.pod_dir.clone()).local("pv", &source, &options).await.unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
            assert!(disk.content() == before && node.mount_count() == 0, "{cause}");
        };
        refuses(None, read_only(), "the volume is read-only").await;
        refuses(Some("../x"), MountOptions::default(), "invalid fsType").await;
        refuses(Some("nosuchfs"), MountOptions::default(), "cannot run mkfs.nosuchfs").await;

        // An MBR with one partition.
        disk.file.write_all_at(&[0, 0, 0, 0, 0x83, 0, 0, 0, 0, 8, 0, 0, 0, 8, 0, 0], 446).unwrap();
        disk.file.write_all_at(&[0x55, 0xaa], 510).unwrap();
        refuses(None, MountOptions::default(), "has a partition table").await;

        disk.file.write_all_at(&[0; 512], 0).unwrap();
        run("mkswap", &[], &disk.path);
        refuses(Some("ext4"), MountOptions::default(), "already contains swap, not ext4").await;
        refuses(None, MountOptions::default(), "mount failed").await;
    });
}

#[test]
fn a_set_up_that_waits_for_a_device_ends_when_it_is_dropped() {
    in_mount_namespace(async |node| {
        let (disk, mounter) = (Disk::new(node), Mounter::new(node.pod_dir.clone()));
        // As a mkfs does that has outlived its kubelet.
        disk.file.lock().unwrap();
        let source = LocalVolumeSource { path: disk.path.display().to_string(), fs_type: None };
        let options = MountOptions::default();
        let mut set_up = Box::pin(mounter.local("pv", &source, &options));
        assert!(futures::poll!(&mut set_up).is_pending());
        drop(set_up);
        mounter.idle().await;
        assert!(disk.content().iter().all(|byte| *byte == 0) && node.mount_count() == 0);
    });
}
