"""images.py ARCH FOLDER [PREFIX [BUSYBOX]]: writes an OCI layout with the images of the packaged components, under
their pinned names; or with the image of Skiff, which has the files of a release below PREFIX in /usr/local; or, given
the unpacked package busybox-static too, with the image for system-upgrade-controller.

SKIFF_IMAGES_FROM says where the packaged components' come from:

    a registry, such as docker.io (the default) or http://mirror:5000    the real images, pulled by skopeo
    conda-forge    stand-ins for this machine's architecture, made of conda-forge's helm and traefik
"""

import hashlib
import io
import json
import os
import re
import subprocess
import sys
import tarfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
PLATFORMS = {"amd64": ("amd64", ""), "arm64": ("arm64", ""), "armhf": ("arm", "v7")}
MEDIA = "application/vnd.oci.image."
REF_NAME = "org.opencontainers.image.ref.name"
CA_BUNDLE = "etc/ssl/certs/ca-certificates.crt"
# The default of the chart skiff-clusters. No registry can have it, so a node never pulls a stranger's image.
SKIFF_REPOSITORY = "skiff.invalid/skiff"
SKIFF_TAG = (ROOT / "VERSION").read_text().strip().replace("+", "-")
# What deploy/upgrade/upgrade.sh runs within its image.
APPLETS = "awk cat chroot cmp cp date dirname env grep rm sed sh sleep timeout uname"
# Of each stand-in: the program, whose need in tests/needs.txt has its name, its place in the image, and the user.
STAND_INS = {
    "HELM": ("helm", "usr/bin/helm", "1000"),
    "TRAEFIK": ("traefik", "usr/local/bin/traefik", ""),
}


def pinned() -> dict[str, str]:
    """The images by the names of their constants."""
    source = (ROOT / "control-plane/addons/src/images.rs").read_text()
    return dict(re.findall(r'^pub const (\w+): &str = "([^"]+)";', source, re.MULTILINE))


def pull(registry: str, arch: str, folder: Path) -> list[dict]:
    architecture, variant = PLATFORMS[arch]
    skopeo = ["skopeo", "--insecure-policy", "--override-os=linux", f"--override-arch={architecture}"]
    skopeo += [f"--override-variant={variant}", "copy", "--quiet", "--remove-signatures"]
    if registry.startswith("http://"):
        skopeo.append("--src-tls-verify=false")
    host = registry.split("://")[-1].rstrip("/")
    for image in pinned().values():
        if subprocess.run([*skopeo, f"docker://{host}/{image}", f"oci:{folder}:docker.io/{image}"], check=False).returncode:
            sys.exit(f"error: cannot pull {host}/{image}; SKIFF_IMAGES_FROM names another registry, or conda-forge")
    return json.loads((folder / "index.json").read_text())["manifests"]


def add_blob(folder: Path, kind: str, content: bytes) -> dict:
    digest = hashlib.sha256(content).hexdigest()
    (folder / "blobs/sha256").mkdir(parents=True, exist_ok=True)
    (folder / "blobs/sha256" / digest).write_bytes(content)
    return {"mediaType": MEDIA + kind, "digest": f"sha256:{digest}", "size": len(content)}


def layer_with(program: Path, files: dict[str, Path], links: dict[str, str]) -> bytes:
    """Files and symlinks by their places, the libraries that a program loads, and the CAs."""
    listed = subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout
    # Of a program that needs the loader alone, ldd names nothing; of the shell, it names the loader.
    if b"/ld-linux" in program.read_bytes()[:4096]:
        listed += subprocess.run(["ldd", "/bin/sh"], capture_output=True, text=True, check=False).stdout
    files = {path[1:]: Path(path) for path in re.findall(r"(/\S+) \(0x", listed)} | files
    files[CA_BUNDLE] = Path("/", CA_BUNDLE)
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as tar:
        entry = tarfile.TarInfo("tmp")
        entry.type, entry.mode = tarfile.DIRTYPE, 0o1777
        tar.addfile(entry)
        for name, file in sorted(files.items()):
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = file.stat().st_size, 0o755
            with file.open("rb") as content:
                tar.addfile(entry, content)
        for name, target in sorted(links.items()):
            entry = tarfile.TarInfo(name)
            entry.type, entry.linkname = tarfile.SYMTYPE, target
            tar.addfile(entry)
    return layer.getvalue()


def add_image(folder: Path, arch: str, name: str, content: bytes, settings: dict) -> dict:
    """An image of one layer; returns its descriptor."""
    layer = add_blob(folder, "layer.v1.tar", content)
    architecture, variant = PLATFORMS[arch]
    config = {
        "architecture": architecture,
        **({"variant": variant} if variant else {}),
        "os": "linux",
        "config": {"Env": ["PATH=/usr/local/bin:/usr/bin"], **settings},
        "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]},
    }
    manifest = {
        "schemaVersion": 2,
        "mediaType": MEDIA + "manifest.v1+json",
        "config": add_blob(folder, "config.v1+json", json.dumps(config).encode()),
        "layers": [layer],
    }
    return {**add_blob(folder, "manifest.v1+json", json.dumps(manifest).encode()), "annotations": {REF_NAME: name}}


def assemble(arch: str, folder: Path) -> list[dict]:
    if (arch, os.uname().machine) not in [("amd64", "x86_64"), ("arm64", "aarch64")]:
        sys.exit(f"error: stand-ins for {arch} cannot be made on this machine; SKIFF_IMAGES_FROM must name a registry")
    print("==> the images are stand-ins from conda-forge, whose versions may differ from their tags", file=sys.stderr)
    manifests = []
    for constant, (name, place, user) in STAND_INS.items():
        program = Path(subprocess.check_output([ROOT / "scripts/need.sh", name, name], text=True).strip())
        layer = layer_with(program, {place: program}, {})
        settings = {"User": user, "Entrypoint": [f"/{place}"], "Labels": {"skiff.io/stand-in": "conda-forge"}}
        manifests.append(add_image(folder, arch, f"docker.io/{pinned()[constant]}", layer, settings))
    return manifests


def skiff_image(arch: str, folder: Path, prefix: Path) -> dict:
    files = {f"usr/local/{path.relative_to(prefix)}": path for path in prefix.rglob("*") if path.is_file()}
    links = {os.environ["LIBRARIES_LINK"][1:]: "/usr/local/lib/skiff/lib"}
    links |= {f"usr/local/bin/{name}": "skiff" for name in ("kubectl", "ctr", "k3kcli")}
    layer = layer_with(prefix / "bin/skiff", files, links)
    return add_image(folder, arch, f"{SKIFF_REPOSITORY}:{SKIFF_TAG}", layer, {"Entrypoint": ["/usr/local/bin/skiff"]})


def upgrade_image(arch: str, folder: Path, release: Path, busybox: Path) -> dict:
    files = {f"opt/skiff/{path.relative_to(release)}": path for path in release.rglob("*") if path.is_file()}
    files["opt/skiff/upgrade.sh"] = ROOT / "deploy/upgrade/upgrade.sh"
    files["bin/busybox"] = next(busybox.glob("**/bin/busybox"))
    for name in ("copyright", "PACKAGE"):
        files[f"usr/share/doc/busybox-static/{name}"] = busybox / "usr/share/doc/busybox-static" / name
    links = {os.environ["LIBRARIES_LINK"][1:]: "/opt/skiff/lib/skiff/lib"}
    links |= {f"bin/{name}": "busybox" for name in APPLETS.split()}
    layer = layer_with(release / "bin/skiff", files, links)
    settings = {"Entrypoint": ["/opt/skiff/upgrade.sh"], "Env": ["PATH=/bin:/opt/skiff/lib/skiff/bin"]}
    return add_image(folder, arch, f"{SKIFF_REPOSITORY}-upgrade:{SKIFF_TAG}", layer, settings)


def main(arch: str, folder: Path, prefix: Path | None = None, busybox: Path | None = None) -> None:
    source = os.environ.get("SKIFF_IMAGES_FROM") or "docker.io"
    folder.mkdir(parents=True)
    if prefix and busybox:
        manifests = [upgrade_image(arch, folder, prefix, busybox)]
    elif prefix:
        manifests = [skiff_image(arch, folder, prefix)]
    else:
        manifests = assemble(arch, folder) if source == "conda-forge" else pull(source, arch, folder)
    for manifest in manifests:
        manifest["annotations"]["io.containerd.image.name"] = manifest["annotations"][REF_NAME]
    (folder / "oci-layout").write_text('{"imageLayoutVersion":"1.0.0"}')
    (folder / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": manifests}))


if __name__ == "__main__":
    main(sys.argv[1], *map(Path, sys.argv[2:]))
