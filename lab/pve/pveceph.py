"""`pveceph`, on top of the real Ceph commands. An OSD uses memstore, and its device is only a name."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

from . import arguments, ceph_config, cfs, cfs_lock, tasks
from .ceph_config import ADMIN_KEYRING, CONF, DATA, LAB_SETTINGS, NOT_INSTALLED
from .cfs import CommandError
from .layout import ETC_PVE, NodeSettings, node_name

Options = dict[str, str]

_MON_BINARY = Path("/usr/bin/ceph-mon")
_MON_KEYRING = ETC_PVE / "priv/ceph.mon.keyring"
_LOCK = "file-ceph_conf"
_TIMEOUT = 60
"""Seconds to wait for the monitors."""


def _run(*argv: str | Path, stdin: str = "") -> str:
    command = [str(arg) for arg in argv]
    try:
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=_TIMEOUT, check=False)
    except subprocess.TimeoutExpired:
        raise CommandError("got timeout") from None
    if result.returncode:
        raise CommandError(f"{result.stderr}command '{' '.join(command)}' failed: exit code {result.returncode}")
    return result.stdout


def _query(*args: str) -> Any:
    return json.loads(_run("ceph", *args, "--format", "json"))


def _worker(kind: str, ident: str, body: Callable[[], None]) -> int:
    return tasks.run(kind, ident, lambda _task: body(), tag="pveceph")


def _require_installed() -> None:
    if NOT_INSTALLED.exists() or not _MON_BINARY.exists():
        raise CommandError(f"binary not installed: {_MON_BINARY}")


def _require_initialized() -> None:
    _require_installed()
    if not CONF.exists():
        raise CommandError(f"pveceph configuration not initialized - missing '{CONF}'")
    link = Path("/etc/ceph/ceph.conf")
    if not link.is_symlink():
        link.symlink_to(CONF)


def _give_to_ceph(directory: Path) -> None:
    _run("chown", "-R", "ceph:ceph", directory, "/var/log/ceph")


def _create_keyring(path: Path, name: str, *options: str | Path) -> None:
    # ceph-authtool changes the file's mode, which pmxcfs does not allow.
    temporary = Path(f"/run/{path.name}")
    _run("ceph-authtool", "--create-keyring", temporary, "--gen-key", "-n", name, "--cap", "mon", "allow *", *options)
    cfs.write(path, temporary.read_text())
    temporary.unlink()


def _install(options: Options) -> int:
    if not _MON_BINARY.exists():
        raise CommandError("apt failed during ceph installation: this lab was started without Ceph")
    version = options.get("version", "squid")
    if sys.stdout.isatty() and "version" not in options:
        answer = input(f"This will install Ceph {version.title()} - continue (y/N)? ")
        if answer.strip().lower() not in ("y", "yes"):
            raise CommandError("Aborting installation as requested")
    NOT_INSTALLED.unlink(missing_ok=True)
    print(f"update available package list\nstart installation\n\ninstalled Ceph {version.title()} successfully!")
    return 0


def _init(options: Options) -> int:
    _require_installed()
    with cfs_lock.held(_LOCK):
        if not CONF.exists():
            settings = {
                "fsid": str(uuid.uuid4()),
                **{f"auth_{scope}_required": "cephx" for scope in ("client", "cluster", "service")},
                "osd_pool_default_size": options.get("size", "3"),
                "osd_pool_default_min_size": options.get("min_size", "2"),
                "mon_allow_pool_delete": "true",
            }
            if "network" in options:
                settings |= dict.fromkeys(("public_network", "cluster_network"), options["network"])
            client = {"keyring": "/etc/pve/priv/$cluster.$name.keyring"}
            ceph_config.write({"global": settings | LAB_SETTINGS, "client": client})
        if not ADMIN_KEYRING.exists():
            caps = [arg for service in ("mds", "mgr", "osd") for arg in ("--cap", service, "allow *")]
            _create_keyring(ADMIN_KEYRING, "client.admin", *caps)
    _require_initialized()
    return 0


def _create_monitor(options: Options) -> int:
    _require_initialized()
    name, address = options.get("monid", node_name()), options.get("mon-address", NodeSettings.load().links[0])
    directory, config = DATA / f"mon/ceph-{name}", ceph_config.read()
    hosts = config["global"].get("mon_host", "").split()
    monitors = _query("mon", "dump")["mons"] if hosts else []
    if address in hosts or any(monitor["addr"].startswith(f"{address}:") for monitor in monitors):
        raise CommandError(f"monitor address '{address}' already in use")
    if f"mon.{name}" in config or any(monitor["name"] == name for monitor in monitors):
        raise CommandError(f"monitor '{name}' already exists")

    def create() -> None:
        if not _MON_KEYRING.exists():
            print("creating new monitor keyring")
            _create_keyring(_MON_KEYRING, "mon.", "--import-keyring", ADMIN_KEYRING)
        if directory.exists():
            raise CommandError(f"monitor filesystem '{directory}' already exist")
        monmap = Path("/run/monmap")
        if hosts:
            _run("ceph", "mon", "getmap", "-o", monmap)
        addresses = f"[v2:{address}:3300,v1:{address}:6789]"
        _run("monmaptool", "--clobber", "--addv", name, addresses, *(() if hosts else ("--create",)), monmap)
        directory.mkdir(parents=True)
        _run("ceph-mon", "--mkfs", "-i", name, "--monmap", monmap, "--keyring", _MON_KEYRING)
        monmap.unlink()
        _give_to_ceph(directory)
        with cfs_lock.held(_LOCK):
            current = ceph_config.read()
            current["global"]["mon_host"] = f"{current['global'].get('mon_host', '')} {address}".strip()
            ceph_config.write(current | {f"mon.{name}": {"public_addr": address}})
        _run("systemctl", "enable", "--now", f"ceph-mon@{name}")

    code = _worker("cephcreatemon", f"mon.{name}", create)
    return code if code or hosts else _create_manager({})


def _destroy_monitor(_options: Options, name: str) -> int:
    _require_initialized()
    directory, monitors = DATA / f"mon/ceph-{name}", _query("mon", "dump")["mons"]
    if not directory.is_dir():
        raise CommandError(f"monitor filesystem '{directory}' does not exist on this node")
    if len(monitors) <= 1:
        raise CommandError("can't remove last monitor")

    def destroy() -> None:
        # As in Proxmox VE, the address stays in mon_host if the monitor is no longer in the monitor map.
        addresses = [monitor["addr"].partition(":")[0] for monitor in monitors if monitor["name"] == name]
        with cfs_lock.held(_LOCK):
            _run("ceph", "mon", "remove", name)
            config = ceph_config.read()
            config.pop(f"mon.{name}", None)
            hosts = config["global"]["mon_host"].split()
            config["global"]["mon_host"] = " ".join(host for host in hosts if host not in addresses)
            ceph_config.write(config)
        _run("systemctl", "disable", "--now", f"ceph-mon@{name}")
        shutil.rmtree(directory)

    return _worker("cephdestroymon", f"mon.{name}", destroy)


def _create_manager(options: Options) -> int:
    _require_initialized()
    name = options.get("id", node_name())
    directory, unit = DATA / f"mgr/ceph-{name}", f"ceph-mgr@{name}.service"

    def create() -> None:
        if directory.is_dir():
            raise CommandError(f"ceph manager directory '{directory}' already exists")
        print(f"creating manager directory '{directory}'\ncreating keys for 'mgr.{name}'")
        directory.mkdir(parents=True)
        caps = ("mon", "allow profile mgr", "osd", "allow *", "mds", "allow *")
        (directory / "keyring").write_text(_run("ceph", "auth", "get-or-create", f"mgr.{name}", *caps))
        print(f"setting owner for directory\nenabling service '{unit}'\nstarting service '{unit}'")
        _give_to_ceph(directory)
        _run("systemctl", "enable", "--now", unit)

    return _worker("cephcreatemgr", f"mgr.{name}", create)


def _destroy_manager(_options: Options, name: str) -> int:
    _require_initialized()
    directory, unit = DATA / f"mgr/ceph-{name}", f"ceph-mgr@{name}.service"

    def destroy() -> None:
        if not directory.is_dir():
            raise CommandError(f"ceph manager directory '{directory}' not found")
        print(f"disabling service '{unit}'\nstopping service '{unit}'")
        _run("systemctl", "disable", "--now", unit)
        print(f"removing manager directory '{directory}'\nremoving authkeys for mgr.{name}")
        shutil.rmtree(directory)
        _run("ceph", "auth", "del", f"mgr.{name}")

    return _worker("cephdestroymgr", f"mgr.{name}", destroy)


def _create_osd(options: Options, device: str) -> int:
    _require_initialized()
    if not device.startswith("/dev/"):
        raise CommandError(f"got unusual device path '{device}'")
    if any(block.readlink() == Path(device) for block in DATA.glob("osd/*/block")):
        raise CommandError(f"device '{device}' is already in use")

    def create() -> None:
        print(f"create OSD on {device} (bluestore)")
        fsid, key = str(uuid.uuid4()), _run("ceph-authtool", "--gen-print-key").strip()
        secrets = {"cephx_secret": key, "crush_device_class": options.get("crush-device-class", "ssd")}
        number = _run("ceph", "osd", "new", fsid, "-i", "-", stdin=json.dumps(secrets)).strip()
        directory = DATA / f"osd/ceph-{number}"
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "keyring").write_text(f"[osd.{number}]\n\tkey = {key}\n")
        _run("ceph-osd", "--mkfs", "-i", number, "--osd-uuid", fsid, "--no-mon-config")
        (directory / "crush_device_class").write_text(f"{secrets['crush_device_class']}\n")
        (directory / "block").symlink_to(device)
        _give_to_ceph(directory)
        _run("systemctl", "enable", "--now", f"ceph-osd@{number}")
        print(f"--> ceph-volume lvm create successful for: {device}")

    return _worker("cephcreateosd", Path(device).name, create)


def _destroy_osd(_options: Options, number: str) -> int:
    _require_initialized()
    name = f"osd.{number}"
    hosts = [node for node in _query("osd", "tree")["nodes"] if node["type"] == "host" and node["name"] == node_name()]
    if not any(number == str(child) for host in hosts for child in host["children"]):
        raise CommandError(f"OSD {name} does not belong to node {node_name()}!")
    (state,) = (osd for osd in _query("osd", "dump")["osds"] if str(osd["osd"]) == number)
    if state["in"]:
        raise CommandError("osd is in use (in == 1)")
    if state["up"]:
        raise CommandError("osd is still running (up == 1)")

    def destroy() -> None:
        print(f"destroy OSD {name}")
        _run("systemctl", "disable", "--now", f"ceph-osd@{number}")
        print(f"Remove {name} from the CRUSH map")
        _run("ceph", "osd", "crush", "remove", name)
        print(f"Remove the {name} authentication key.")
        _run("ceph", "auth", "del", name)
        print(f"Remove OSD {name}")
        _run("ceph", "osd", "rm", name)
        shutil.rmtree(DATA / f"osd/ceph-{number}", ignore_errors=True)

    return _worker("cephdestroyosd", name, destroy)


def _create_pool(options: Options, name: str) -> int:
    _require_initialized()

    def create() -> None:
        _run("ceph", "osd", "pool", "create", name, options.get("pg_num", "128"))
        _run("ceph", "osd", "pool", "application", "enable", name, options.get("application", "rbd"))
        for key in (key for key in ("size", "min_size") if key in options):
            _run("ceph", "osd", "pool", "set", name, key, options[key])

    return _worker("cephcreatepool", name, create)


def _status(_options: Options) -> int:
    _require_initialized()
    os.execvp("ceph", ["ceph", "-s"])


_COMMANDS: dict[tuple[str, ...], tuple[Callable[..., int], tuple[str, ...]]] = {
    ("install",): (_install, ()),
    ("init",): (_init, ()),
    ("status",): (_status, ()),
    ("mon", "create"): (_create_monitor, ()),
    ("mon", "destroy"): (_destroy_monitor, ("<monid>",)),
    ("mgr", "create"): (_create_manager, ()),
    ("mgr", "destroy"): (_destroy_manager, ("<id>",)),
    ("osd", "create"): (_create_osd, ("<dev>",)),
    ("osd", "destroy"): (_destroy_osd, ("<osdid>",)),
    ("pool", "create"): (_create_pool, ("<name>",)),
}
"""Each command's function and positional arguments."""


def main(argv: list[str]) -> int:
    """Run one pveceph command."""

    def body() -> int:
        args, options = arguments.split(argv)
        for command, (function, positional) in _COMMANDS.items():
            if tuple(args[: len(command)]) == command:
                given = args[len(command) :]
                arguments.check_count(given, " ".join(("pveceph", *command, *positional)), least=len(positional))
                return function(options, *given)
        raise CommandError(f"ERROR: unknown command 'pveceph {' '.join(args)}'")

    return cfs.run(body)
