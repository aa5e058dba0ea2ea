"""Emulate `pvenode`: `cert info|set|delete`, `config get|set`, `task list`, `startall` and `acme`."""

from __future__ import annotations

import json
import subprocess
from calendar import timegm
from pathlib import Path
from time import strptime
from typing import Any

from . import arguments, cfs, locking, tasks
from .cfs import CommandError
from .layout import ETC_PVE
from .node_settings import CERTIFICATES_LOCK, custom_certificate_files, install, node_directory, reload_proxy, settings

_LOCK_SECONDS = 10.0
_SETTINGS = ("acme", *(f"acmedomain{number}" for number in range(6)), "startall-onboot-delay", "wakeonlan")


def info(path: Path) -> dict[str, Any]:
    """Return the fields that `pvenode cert info` shows for a certificate."""
    field_options = ["-subject", "-issuer", "-dates", "-fingerprint", "-sha256", "-ext", "subjectAltName"]
    result = subprocess.run(
        ["openssl", "x509", "-noout", "-in", str(path), *field_options], capture_output=True, text=True, check=False
    )
    if result.returncode:
        raise CommandError(f"unable to read certificate '{path}'")
    fields = dict(line.partition("=")[::2] for line in result.stdout.splitlines())
    names = [
        name.strip().partition(":")[2]
        for line in result.stdout.splitlines()
        if line.startswith("    ")
        for name in line.split(",")
    ]
    return {
        "filename": path.name,
        "fingerprint": fields["sha256 Fingerprint"],
        "subject": "/" + fields["subject"].replace(", ", "/"),
        "issuer": "/" + fields["issuer"].replace(", ", "/"),
        "notbefore": _epoch(fields["notBefore"]),
        "notafter": _epoch(fields["notAfter"]),
        "san": names,
        "pem": path.read_text(),
    }


def _epoch(text: str) -> int:
    return timegm(strptime(text, "%b %d %H:%M:%S %Y GMT"))


def _show(result: Any, options: dict[str, str]) -> None:
    if options.get("output-format") == "json":
        print(json.dumps(result, separators=(",", ":"), sort_keys=True))
        return
    for entry in result if isinstance(result, list) else [result]:
        print("".join(f"{key:<18} {value}\n" for key, value in entry.items() if key != "pem"))


def _info(_args: list[str], options: dict[str, str]) -> int:
    paths = (ETC_PVE / "pve-root-ca.pem", node_directory() / "pve-ssl.pem", custom_certificate_files()[0])
    _show([info(path) for path in paths if path.exists()], options)
    return 0


def _set(args: list[str], options: dict[str, str]) -> int:
    arguments.check_count(args, "pvenode cert set <certificates> [<key>] [OPTIONS]", least=1, most=2)
    if len(args) == 1 and not custom_certificate_files()[1].exists():
        raise CommandError(
            "400 Parameter verification failed.\nkey: Attempted to upload custom certificate without (existing) key."
        )
    try:
        chain, *key = (Path(arg).read_text() for arg in args)
    except OSError as error:
        raise CommandError(f"can't open '{error.filename}' - {error.strerror}", error.errno or 255) from None
    with locking.held(CERTIFICATES_LOCK, _LOCK_SECONDS):
        print("Setting custom certificate files", flush=True)
        install(chain, "".join(key), force=options.get("force", "0") != "0")
        if options.get("restart", "0") != "0":
            reload_proxy()
    _show(info(custom_certificate_files()[0]), options)
    return 0


def _delete(args: list[str], options: dict[str, str]) -> int:
    with locking.held(CERTIFICATES_LOCK, _LOCK_SECONDS):
        print("Deleting custom certificate files", flush=True)
        for path in custom_certificate_files():
            path.unlink(missing_ok=True)
        if (options.get("restart") or "".join(args) or "0") != "0":
            reload_proxy()
    return 0


def _get_config(_args: list[str], _options: dict[str, str]) -> int:
    print("".join(f"{key}: {value}\n" for key, value in sorted(settings().items())), end="")
    return 0


def _set_config(_args: list[str], options: dict[str, str]) -> int:
    unknown = sorted(set(options) - {*_SETTINGS, "delete", "digest"})
    if unknown:
        raise CommandError(f"Unknown option: {unknown[0]}\n400 unable to parse option")
    deleted = options.pop("delete", "").replace(";", ",").split(",")
    updated = {key: value for key, value in (settings() | options).items() if key not in deleted}
    cfs.write(node_directory() / "config", "".join(f"{key}: {value}\n" for key, value in sorted(updated.items())))
    return 0


def _list_tasks(_args: list[str], options: dict[str, str]) -> int:
    """List the running tasks, without the table's borders and times."""
    if options.get("source") != "active":
        raise CommandError("the lab lists only active tasks")
    tasks.update_lists()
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
