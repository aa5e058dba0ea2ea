"""`pvecm add`, which joins this node to a cluster through a member's API or over SSH."""

from __future__ import annotations

import contextlib
import http.client
import json
import socket
import subprocess
import tempfile
from pathlib import Path

from lab.pve import cfs, locking, tasks
from lab.pve.cfs import CommandError
from lab.pve.layout import COROSYNC_CONF, ETC_PVE, NodeSettings

from . import conf, links
from .api import JOIN_VERSION
from .client import Client
from .command import call
from .create import AUTHKEY, LOCK, LOCK_SECONDS
from .finish import finish
from .links import Link
from .password import read_password

_KEY = "/root/.ssh/id_rsa"


def run(host: str, options: dict[str, str]) -> int:
    """Join the cluster of *host*. Return 0 even if the task fails, because pvecm ignores the task's result.

    Raises:
        CommandError: the working directory is in /etc/pve, which the join unmounts.
    """
    if Path.cwd().is_relative_to(ETC_PVE):
        raise CommandError(f"Navigate out of {ETC_PVE} before running 'pvecm add', for example by running 'cd'.")

    def work(task: tasks.Task) -> None:
        with contextlib.ExitStack() as stack:
            if options.get("use_ssh", "0") != "0":
                accepted = _over_ssh(host, options)
            else:
                password = read_password(f"Please enter superuser (root) password for '{host}': ")
                stack.enter_context(locking.held(LOCK, LOCK_SECONDS))
                accepted = _over_api(host, password, options)
            # From here on, the cluster counts this node as a member.
            task.work()
            finish(NodeSettings.load().name, *accepted)

    tasks.run("clusterjoin", "", work, tag="pvecm")
    return 0


def _check_may_join(node: NodeSettings, given: dict[int, Link], *, force: bool) -> None:
    """Check that the join would not destroy existing state, and that the link addresses belong to this node.

    Raises:
        CommandError: a check failed and *force* is not set. All errors are printed first.
    """
    errors = []
    if AUTHKEY.exists():
        errors.append(f"authentication key '{AUTHKEY}' already exists")
    if conf.FILE.exists():
        errors.append(f"cluster config '{conf.FILE}' already exists")
    if json.loads(cfs.read_once(ETC_PVE / ".vmlist"))["ids"]:
        errors.append("this host already contains virtual guests")
    if subprocess.run(["corosync-quorumtool", "-l"], capture_output=True, check=False).returncode == 0:
        errors.append("corosync is already running, is this node already in a cluster?!")
    for label, address in {
        "local node address": node.links[0],
        **{f"link{number}": link.address for number, link in given.items()},
    }.items():
        if not _is_local(address):
            errors.append(f"{label}: cannot use IP '{address}', not found on local node!\n")
    if not errors:
        return
    print("detected the following error(s):")
    print("".join(f"* {error}\n" for error in errors), end="")
    if not force:
        raise CommandError("Check if node may join a cluster failed!")
    print("\nWARNING : detected error but forced to continue!\n")


def _is_local(address: str) -> bool:
    """Return whether the address belongs to this node, by trying to bind to it."""
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.bind((address, 0))
    except OSError:
        return False
    return True


def _request(node: NodeSettings, options: dict[str, str]) -> dict[str, str]:
    """Return the parameters of the join request. Without explicit links, the node's default address is sent."""
    given = links.from_options(options)
    parameters = {key: options[key] for key in ("nodeid", "votes") if key in options} | links.options(given)
    if not given:
        print(f"No cluster network links passed explicitly, fallback to local node IP '{node.links[0]}'")
        parameters["new_node_ip"] = node.links[0]
    return parameters


def _over_api(host: str, password: str, options: dict[str, str]) -> tuple[str, bytes]:
    """Request the join through a member's API, and return the cluster's corosync.conf and authkey."""
    node, force = NodeSettings.load(), options.get("force", "0") != "0"
    _check_may_join(node, links.from_options(options), force=force)
    print(f"Establishing API connection with host '{host}'")
    member = Client(host, options.get("fingerprint", ""))
    member.login(password)
    print("Login succeeded.")
    print("check cluster join API version")
    _, answer = member.ask("GET", "/cluster/config/apiversion", {})
    _require_version(answer["data"])
    request = _request(node, options) | {"apiversion": str(JOIN_VERSION)} | ({"force": "1"} if force else {})
    print("Request addition of this node")
    status, answer = member.ask("POST", f"/cluster/config/nodes/{node.name}", request)
    if status != http.client.OK:
        print(f"An error occurred on the cluster node: {answer['message']}")
        print("".join(f"! {error}\n" for error in answer["errors"]), end="")
        raise CommandError("Cluster join aborted!")
    print("Join request OK, finishing setup locally")
    return answer["data"]["corosync_conf"], bytes.fromhex(answer["data"]["corosync_authkey"])


def _require_version(version: int) -> None:
    if version != JOIN_VERSION:
        raise CommandError(f"error: incompatible join API version on cluster ({version}, local has {JOIN_VERSION})")


def _over_ssh(host: str, options: dict[str, str]) -> tuple[str, bytes]:
    """Run `pvecm addnode --force` on a member over SSH, and return the cluster's corosync.conf and authkey."""
    node = NodeSettings.load()
    _check_may_join(node, links.from_options(options), force=options.get("force", "0") != "0")
    # ssh-copy-id may have to read a password from the terminal.
    copied = subprocess.run(["ssh-copy-id", "-i", _KEY, f"root@{host}"], capture_output=True, check=False)
    if copied.returncode:
        raise CommandError(f"unable to copy ssh ID: exit code {copied.returncode}")
    remote = ["ssh", host, "-o", "BatchMode=yes"]
    version = subprocess.run([*remote, "pvecm", "apiver"], capture_output=True, text=True, check=False).stdout
    _require_version(int(version or 0))
    request = {"force": "1"} | _request(node, options)
    args = [arg for key, value in request.items() for arg in (f"--{key}", value)]
    call([*remote, "pvecm", "addnode", node.name, *args], "unable to add node: command failed")
    print("copy corosync auth key")
    with tempfile.TemporaryDirectory(dir="/run") as directory:
        files = [f"[{host}]:{path}" for path in (AUTHKEY, conf.FILE)]
        call(["scp", "-q", "-o", "BatchMode=yes", *files, directory], f"can't rsync data from host '{host}'")
        return Path(directory, COROSYNC_CONF.name).read_text(), Path(directory, AUTHKEY.name).read_bytes()
