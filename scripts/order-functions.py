#!/usr/bin/env python3
"""A linker for static.sh that puts the functions that a server runs next to each other. For x86-64 and LLD.

The kernel reads and maps a program in pieces of 64 KiB or more, so scattered functions make most of it resident.
This links once, runs that binary with a breakpoint on every function, and links again with the list of those that
were called. Both links are within one run of rustc, whose link-time optimization is not repeated.

    ORDER_FILE=FILE order-functions.py CC-ARGUMENTS...
    order-functions.py --trace BINARY >FILE
"""

import ctypes
import os
import signal
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException, HTTPSConnection
from pathlib import Path

# Long enough for the loops that run once a minute.
IDLE_SECONDS = 65
STEP_TIMEOUT_SECONDS = 300
# Enough writes for RocksDB to compact.
LOAD = ["--nodes=10", "--pods=3000", "--pending=200", "--watchers=2", "--node-watches", "--status-updates"]
# The server gets its own ports, and ends with the tracer.
UNSHARE = ["unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"]

PTRACE_TRACEME, PTRACE_CONT, PTRACE_SETOPTIONS = 0, 7, 0x4200
PTRACE_PEEKTEXT, PTRACE_PEEKUSER, PTRACE_POKETEXT, PTRACE_POKEUSER = 1, 3, 4, 6
# PTRACE_O_TRACEFORK, TRACEVFORK, TRACECLONE and TRACEEXEC.
TRACE_CHILDREN = 0x1E
# __WALL and __WNOTHREAD: all tracees, and no child of the workload's thread.
WAIT_FLAGS = 0x60000000
RIP_OFFSET = 16 * 8
INT3 = b"\xcc"

ptrace = ctypes.CDLL(None).ptrace
ptrace.argtypes, ptrace.restype = [ctypes.c_long] * 4, ctypes.c_long


def read_functions(binary: str) -> dict[int, str]:
    """A name for the address of each function."""
    rows = map(str.split, subprocess.check_output(["readelf", "-sW", binary], text=True).splitlines())
    return {int(row[1], 16): row[7] for row in rows if len(row) == 8 and row[3] == "FUNC" and row[6].isdigit()}


def trace(command: list[str], functions: dict[int, str], workload: Callable[[], None]) -> list[str]:
    """Runs `command` until `workload` returns. Returns the functions in the order of their first calls."""
    pid = os.fork()
    if pid == 0:
        os.dup2(2, 1)
        if ptrace(PTRACE_TRACEME, 0, 0, 0) == 0:
            os.execve(command[0], command, {"PATH": os.environ["PATH"]})
        os._exit(1)
    if not os.WIFSTOPPED(os.waitpid(pid, 0)[1]):
        sys.exit("failed to start the server under ptrace")
    ptrace(PTRACE_SETOPTIONS, pid, 0, TRACE_CHILDREN)
    maps = Path(f"/proc/{pid}/maps").read_text().splitlines()
    base = next(int(line.split("-")[0], 16) for line in maps if line.endswith(command[0]))
    original, called = {}, []
    with open(f"/proc/{pid}/mem", "r+b", buffering=0) as memory:
        for address in functions:
            original[base + address] = os.pread(memory.fileno(), 1, base + address)
            os.pwrite(memory.fileno(), INT3, base + address)

    with ThreadPoolExecutor() as pool:
        result = pool.submit(workload)
        result.add_done_callback(lambda _: os.kill(pid, signal.SIGKILL))
        ptrace(PTRACE_CONT, pid, 0, 0)
        while True:
            thread, status = os.waitpid(-1, WAIT_FLAGS)
            if not os.WIFSTOPPED(status):
                if thread != pid:
                    continue
                if result.done():
                    break
                print(f"the server exited with {os.waitstatus_to_exitcode(status)}", file=sys.stderr)
                # sys.exit would wait for the workload.
                os._exit(1)
            received, is_event = os.WSTOPSIG(status), status >> 16
            at = ptrace(PTRACE_PEEKUSER, thread, RIP_OFFSET, 0) - len(INT3)
            if received == signal.SIGTRAP and not is_event and at in original:
                called.append(functions[at - base])
                word = ptrace(PTRACE_PEEKTEXT, thread, at, 0)
                ptrace(PTRACE_POKETEXT, thread, at, word & ~0xFF | ord(original[at]))
                ptrace(PTRACE_POKEUSER, thread, RIP_OFFSET, at)
            ptrace(PTRACE_CONT, thread, 0, 0 if received in (signal.SIGTRAP, signal.SIGSTOP) else received)
        result.result()
    return called


def wait_until_ready(data: Path) -> None:
    problem: object = None
    deadline = time.monotonic() + STEP_TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        time.sleep(0.5)
        try:
            tls = ssl.create_default_context(cafile=data / "server/tls/server-ca.crt")
            tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
            tls.load_cert_chain(data / "server/tls/client-admin.crt", data / "server/tls/client-admin.key")
            connection = HTTPSConnection("127.0.0.1", 6443, context=tls, timeout=10)
            connection.request("GET", "/readyz")
            problem = connection.getresponse().status
            if problem == 200:
                return
        except (OSError, HTTPException) as error:
            problem = error
    raise TimeoutError(f"the server is not ready: {problem}")


def print_order(binary: str) -> None:
    """What an idle server calls comes first, then what requests and a restart add."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    functions = read_functions(binary)
    with tempfile.TemporaryDirectory() as directory:
        data, config = Path(directory, "data"), Path(directory, "config.yaml")
        config.touch()
        kubeconfig = f"{directory}/kubeconfig"
        server = [binary, "server", f"--config={config}", f"--data-dir={data}", f"--write-kubeconfig={kubeconfig}"]
        server += ["--disable-agent", "--node-name", "server", "--node-ip", "127.0.0.1"]

        def serve(idle_seconds: int, *flags: str) -> None:
            wait_until_ready(data)
            time.sleep(idle_seconds)
            bench = [binary, "bench", "cluster", "--kubeconfig", kubeconfig, *LOAD, *flags]
            subprocess.run(bench, env={}, stdout=sys.stderr, check=True, timeout=STEP_TIMEOUT_SECONDS)

        called = trace(server, functions, lambda: serve(IDLE_SECONDS))
        called += trace(server, functions, lambda: serve(0, "--protobuf"))
    print(*dict.fromkeys(called), sep="\n")


def link(arguments: list[str]) -> int:
    """If tracing fails, the first link stays and ORDER_FILE is absent. rustc hides a linker's output, hence the log."""
    order = Path(os.environ["ORDER_FILE"])
    order.unlink(missing_ok=True)
    status = subprocess.call(["cc", *arguments])
    if status != 0:
        return status
    with order.with_suffix(".log").open("w") as log:
        command = [sys.executable, __file__, "--trace", arguments[arguments.index("-o") + 1]]
        traced = subprocess.run(command, stdout=subprocess.PIPE, stderr=log, check=False)
    if traced.returncode != 0:
        return 0
    order.write_bytes(traced.stdout)
    return subprocess.call(["cc", *arguments, f"-Wl,--symbol-ordering-file={order},--no-warn-symbol-ordering"])


if __name__ == "__main__":
    if sys.argv[1] == "--trace":
        os.execvp(UNSHARE[0], [*UNSHARE, sys.executable, __file__, "--in-namespace", os.path.realpath(sys.argv[2])])
    elif sys.argv[1] == "--in-namespace":
        print_order(sys.argv[2])
    else:
        sys.exit(link(sys.argv[1:]))
