"""`pvenode`: a node's certificates (`cert info|set|delete`), its settings (`config get|set`), tasks and `acme`."""

from __future__ import annotations

import json
import subprocess
from calendar import timegm
from pathlib import Path
from time import strptime
from typing import Any

from . import arguments, cfs, locking, tasks
from .cfs import CommandError
from .layout import ETC_PVE, node_name

CERTIFICATES_LOCK = locking.DIRECTORY / "pve-certs.lock"
_LOCK_SECONDS = 10.0
_SETTINGS = ("acme", *(f"acmedomain{number}" for number in range(6)), "startall-onboot-delay", "wakeonlan")


def folder() -> Path:
    """Where this node's own files are."""
    return ETC_PVE / "nodes" / node_name()


def custom() -> tuple[Path, Path]:
    """The certificate that pveproxy serves in place of the node's own, and its key."""
    return folder() / "pveproxy-ssl.pem", folder() / "pveproxy-ssl.key"


def install(chain: str, key: str, *, force: bool) -> None:
    """Put a certificate in place; whether the key is its own, nobody looks, as genuinely.

    Raises:
        CommandError: there is one, and it is not to be replaced.
    """
    certificate, key_file = custom()
    for path, what in ((certificate, "file"), (key_file, "key file")):
        if path.exists() and not force:
            raise CommandError(f"Custom certificate {what} exists but force flag is not set.\n")
    cfs.write(certificate, chain)
    if key:
        cfs.write(key_file, key)


def reload_proxy(said: str = "Restarting pveproxy") -> None:
    """Let pveproxy read its certificate again, and say so."""
    print(said, flush=True)
    if subprocess.run(["systemctl", "reload-or-restart", "pveproxy"], check=False).returncode:
        raise CommandError("command 'systemctl reload-or-restart pveproxy' failed: exit code 1")


def info(path: Path) -> dict[str, Any]:
    """What PVE tells of a certificate."""
    wanted = ["-subject", "-issuer", "-dates", "-fingerprint", "-sha256", "-ext", "subjectAltName"]
    done = subprocess.run(
        ["openssl", "x509", "-noout", "-in", str(path), *wanted], capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise CommandError(f"unable to read certificate '{path}'")
    said = dict(line.partition("=")[::2] for line in done.stdout.splitlines())
    names = [
        name.strip().partition(":")[2]
        for line in done.stdout.splitlines()
        if line.startswith("    ")
        for name in line.split(",")
    ]
    return {
        "filename": path.name,
        "fingerprint": said["sha256 Fingerprint"],
        "subject": "/" + said["subject"].replace(", ", "/"),
        "issuer": "/" + said["issuer"].replace(", ", "/"),
        "notbefore": _epoch(said["notBefore"]),
        "notafter": _epoch(said["notAfter"]),
        "san": names,
        "pem": path.read_text(),
    }


def _epoch(text: str) -> int:
    return timegm(strptime(text, "%b %d %H:%M:%S %Y GMT"))


def _show(found: Any, options: dict[str, str]) -> None:
    if options.get("output-format") == "json":
        print(json.dumps(found, separators=(",", ":"), sort_keys=True))
        return
    for one in found if isinstance(found, list) else [found]:
        print("".join(f"{key:<18} {value}\n" for key, value in one.items() if key != "pem"))


def _info(_words: list[str], options: dict[str, str]) -> int:
    paths = (ETC_PVE / "pve-root-ca.pem", folder() / "pve-ssl.pem", custom()[0])
    _show([info(path) for path in paths if path.exists()], options)
    return 0


def _set(words: list[str], options: dict[str, str]) -> int:
    arguments.count(words, "pvenode cert set <certificates> [<key>] [OPTIONS]", least=1, most=2)
    if len(words) == 1 and not custom()[1].exists():
        raise CommandError(
            "400 Parameter verification failed.\nkey: Attempted to upload custom certificate without (existing) key."
        )
    try:
        chain, *key = (Path(word).read_text() for word in words)
    except OSError as error:
        raise CommandError(f"can't open '{error.filename}' - {error.strerror}", error.errno or 255) from None
    with locking.held(CERTIFICATES_LOCK, _LOCK_SECONDS):
        print("Setting custom certificate files", flush=True)
        install(chain, "".join(key), force=options.get("force", "0") != "0")
        if options.get("restart", "0") != "0":
            reload_proxy()
    _show(info(custom()[0]), options)
    return 0


def _delete(words: list[str], options: dict[str, str]) -> int:
    with locking.held(CERTIFICATES_LOCK, _LOCK_SECONDS):
        print("Deleting custom certificate files", flush=True)
        for path in custom():
            path.unlink(missing_ok=True)
        if (options.get("restart") or "".join(words) or "0") != "0":
            reload_proxy()
    return 0


def settings() -> dict[str, str]:
    """This node's settings."""
    file = folder() / "config"
    lines = file.read_text().splitlines() if file.exists() else []
    return dict(line.split(": ", 1) for line in lines if ": " in line and not line.startswith("#"))


def _get_config(_words: list[str], _options: dict[str, str]) -> int:
    print("".join(f"{key}: {value}\n" for key, value in sorted(settings().items())), end="")
    return 0


def _set_config(_words: list[str], options: dict[str, str]) -> int:
    unknown = sorted(set(options) - {*_SETTINGS, "delete", "digest"})
    if unknown:
        raise CommandError(f"Unknown option: {unknown[0]}\n400 unable to parse option")
    gone = options.pop("delete", "").replace(";", ",").split(",")
    found = {key: value for key, value in (settings() | options).items() if key not in gone}
    cfs.write(folder() / "config", "".join(f"{key}: {value}\n" for key, value in sorted(found.items())))
    return 0


def _list_tasks(_words: list[str], options: dict[str, str]) -> int:
    """List the running tasks, without the table's borders and times."""
    if options.get("source") != "active":
        raise CommandError("the lab lists only active tasks")
    tasks.collect()
    for line in (tasks.DIRECTORY / "active").read_text().splitlines():
        upid, _, saved = line.partition(" ")
        if saved == "0":
            print(upid, *upid.split(":")[5:8], "RUNNING")
    return 0


_COMMANDS = {
    ("cert", "info"): _info,
    ("cert", "set"): _set,
    ("cert", "delete"): _delete,
    ("config", "get"): _get_config,
    ("config", "set"): _set_config,
    ("task", "list"): _list_tasks,
}


def main(argv: list[str]) -> int:
    """Run one pvenode command."""

    def body() -> int:
        if argv[:1] == ["acme"]:
            from . import acme

            return acme.run(argv[1:])
        if argv == ["startall"]:
            from . import startall

            return startall.main([])
        command = _COMMANDS.get((argv[0], argv[1])) if len(argv) > 1 else None
        if command is None:
            raise CommandError(f"ERROR: unknown command 'pvenode {' '.join(argv[:2])}'")
        return command(*arguments.split(argv[2:]))

    return cfs.run(body)
