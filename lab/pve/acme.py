"""Emulate `pvenode acme`: accounts, plugins and orders. A local CA stands in for the public ACME directories.

The ACME protocol is not implemented. Every domain passes validation unless it ends in `.invalid`.
"""

from __future__ import annotations

import base64
import errno
import json
import re
import secrets
import sys
from pathlib import Path
from typing import Any

from . import arguments, certificates, cfs, node_settings, tasks
from .cfs import CommandError
from .layout import ETC_PVE

ACCOUNTS = ETC_PVE / "priv/acme"
PLUGINS = ACCOUNTS / "plugins.cfg"
PRODUCTION = "https://acme-v02.api.letsencrypt.org/directory"
STAGING = "https://acme-staging-v02.api.letsencrypt.org/directory"
EAB_DIRECTORY = "https://acme.zerossl.com/v2/DV90"
"""The directory of a CA that requires external account binding (EAB)."""
EAB_CREDENTIALS = ("lab-key-id", "bGFiLWtleQ")
"""The only EAB key ID and key that this CA accepts."""
_ISSUERS = {
    EAB_DIRECTORY: "/C=AT/O=ZeroSSL/CN=ZeroSSL RSA Domain Secure Site CA",
    PRODUCTION: "/C=US/O=Let's Encrypt/CN=R10",
    STAGING: "/C=US/O=(STAGING) Let's Encrypt/CN=(STAGING) Counterfeit Cashew R10",
}
_TERMS = "https://letsencrypt.org/documents/LE-SA-v1.5-February-24-2025.pdf"
_NAME = re.compile(r"[a-zA-Z][a-zA-Z0-9_-]+")
Options = dict[str, str]


def _list_accounts(_args: list[str], _options: Options) -> int:
    names = sorted(path.name for path in ACCOUNTS.glob("*") if _NAME.fullmatch(path.name))
    print("".join(f"{name}\n" for name in names), end="")
    return 0


def metadata(directory: str) -> dict[str, object]:
    """Return the metadata of the CA with this directory URL."""
    if directory not in _ISSUERS:
        raise CommandError(f"Error: GET to {directory}\nCan't connect to {directory.split('/')[2]}:443")
    return {"externalAccountRequired": directory == EAB_DIRECTORY, "termsOfService": _TERMS}


def _register(args: list[str], options: Options) -> int:
    arguments.check_count(args, "pvenode acme account register [<name>] <contact> [OPTIONS]", least=1, most=2)
    name, contact = args if len(args) == 2 else ("default", args[0])
    directory = options.get("directory", "")
    if not directory:
        raise CommandError("Directory endpoints:\nAborting.")
    print(f"\nAttempting to fetch Terms of Service from '{directory}'..")
    meta = metadata(directory)
    print(f"Terms of Service: {meta['termsOfService']}")
    print("Do you agree to the above terms? [y|N]: ", end="", flush=True)
    if sys.stdin.readline().strip().lower() != "y":
        raise CommandError("Cannot continue without agreeing to ToS, aborting.")
    binding = _prompt_for_binding() if meta["externalAccountRequired"] else EAB_CREDENTIALS
    print(f"\nAttempting to register account with '{directory}'..")
    if (ACCOUNTS / name).exists():
        raise CommandError(
            f"400 Parameter verification failed.\nname: ACME account config file '{name}' already exists."
        )

    def work(_task: tasks.Task) -> None:
        print("Generating ACME account key..\nRegistering ACME account..")
        if binding != EAB_CREDENTIALS:
            raise CommandError(f"Registration failed: Error: POST to {directory}/newAccount\nunauthorized")
        location = f"{directory.rpartition('/')[0]}/acme/acct/{secrets.randbelow(10**9)}"
        account = {"contact": [f"mailto:{contact}"], "status": "valid"}
        record = {"account": account, "directory": directory, "key": secrets.token_hex(64), "location": location}
        # Format the file as Perl's JSON module does: indented by three spaces, with a space before each colon.
        text = json.dumps(record | {"tos": _TERMS}, indent=3, separators=(",", " : "), sort_keys=True)
        cfs.write(ACCOUNTS / name, f"{text}\n")
        print(f"Registration successful, account URL: '{location}'")

    return _run_task("acmeregister", work)


def _prompt_for_binding() -> tuple[str, str]:
    """Prompt for the EAB key ID and key, as `pvenode` does if the CA requires them."""
    print("The CA requires external account binding.\nYou should have received a key id and a key from your CA.")
    answers = []
    for question in ("Enter EAB key id: ", "Enter EAB key: "):
        print(question, end="", flush=True)
        answers.append(sys.stdin.readline().strip())
    return answers[0], answers[1]


def _run_task(kind: str, work: tasks.Body) -> int:
    """Run a task, print its status as `pvenode` does, and return the exit code."""
    status = tasks.run_for_status(kind, "", work, tag="pvenode")
    print(f"Task {status}")
    return 0 if status == "OK" else 255


def plugins() -> dict[str, tuple[str, dict[str, str]]]:
    """Return the type and options of each plugin by name. The `standalone` HTTP plugin always exists."""
    configured: dict[str, tuple[str, dict[str, str]]] = {}
    name = ""
    for line in PLUGINS.read_text().splitlines() if PLUGINS.exists() else []:
        head = re.fullmatch(r"(\w+): (\S+)", line)
        if head:
            name = head[2]
            configured[name] = (head[1], {})
        elif line.startswith("\t"):
            key, _, value = line.strip().partition(" ")
            configured[name][1][key] = value
    return {"standalone": ("standalone", {})} | configured


def _save_plugins(configured: dict[str, tuple[str, dict[str, str]]]) -> None:
    sections = (
        f"{kind}: {name}\n" + "".join(f"\t{key} {value}\n" for key, value in sorted(options.items()))
        for name, (kind, options) in configured.items()
    )
    cfs.write(PLUGINS, "\n".join(sections))


def _add_plugin(args: list[str], options: Options) -> int:
    arguments.check_count(args, "pvenode acme plugin add <type> <id> [OPTIONS]", least=2)
    kind, name = args
    configured = plugins()
    if name in configured:
        raise CommandError(f"ACME plugin ID '{name}' already exists")
    if kind == "dns" and "api" not in options:
        raise CommandError("400 Parameter verification failed.\napi: missing value for required option 'api'")
    data = options.pop("data", "")
    if data:
        try:
            options["data"] = base64.urlsafe_b64encode(Path(data).read_bytes()).decode().rstrip("=")
        except OSError as error:
            raise CommandError(f"can't open '{data}' - {error.strerror}", error.errno or 255) from None
    _save_plugins(configured | {name: (kind, options)})
    return 0


def _remove_plugin(args: list[str], _options: Options) -> int:
    _save_plugins({name: plugin for name, plugin in plugins().items() if name not in args})
    return 0


def _list_plugins(_args: list[str], options: Options) -> int:
    rows = [{"plugin": name, "type": kind} | properties for name, (kind, properties) in plugins().items()]
    print(json.dumps(rows) if options.get("output-format") == "json" else "\n".join(row["plugin"] for row in rows))
    return 0


def _read_domains() -> tuple[str, dict[str, str]]:
    """Return this node's ACME account name, and the plugin of each of its domains.

    Raises:
        CommandError: the node has no domain.
    """
    settings = node_settings.settings()
    acme_options = dict(part.split("=", 1) for part in settings.get("acme", "").split(",") if "=" in part)
    domains = dict.fromkeys(filter(None, acme_options.get("domains", "").split(";")), "standalone")
    for key, value in settings.items():
        if key.startswith("acmedomain"):
            domain, *properties = value.split(",")
            plugin = dict(part.split("=", 1) for part in properties).get("plugin", "standalone")
            domains[domain.removeprefix("domain=").lower()] = plugin
    if not domains:
        raise CommandError("400 ACME domain list in node configuration is missing!")
    return acme_options.get("account", "default"), domains


def _load_account(name: str) -> dict[str, Any]:
    """Load an ACME account and log this to the task's output.

    Raises:
        CommandError: the account does not exist.
    """
    if not (ACCOUNTS / name).exists():
        raise CommandError(f"ACME account config file '{name}' does not exist.")
    print("Loading ACME account details", flush=True)
    account: dict[str, Any] = json.loads((ACCOUNTS / name).read_text())
    return account


def _order(_args: list[str], options: Options) -> int:
    if node_settings.custom_certificate_files()[0].exists() and options.get("force", "0") == "0":
        raise CommandError(
            "400 Parameter verification failed.\nforce: Custom certificate exists but 'force' is not set."
        )
    return _issue("acmenewcert")


def _renew(_args: list[str], _options: Options) -> int:
    if not node_settings.custom_certificate_files()[0].exists():
        raise CommandError("No current (custom) certificate found, please order a new certificate!")
    return _issue("acmerenew")


def _issue(kind: str) -> int:
    name, domains = _read_domains()

    def work(task: tasks.Task) -> None:
        directory = _load_account(name)["directory"]
        print("Placing ACME order", flush=True)
        configured = plugins()
        for domain, plugin in domains.items():
            print(f"The validation for {domain} is pending!", flush=True)
            if plugin not in configured:
                raise CommandError(f"plugin '{plugin}' for domain '{domain}' not found!")
            task.work()
            if domain.endswith(".invalid"):
                raise CommandError(f"validating challenge '{directory}' failed - status: invalid")
            print(f"Status is 'valid', domain '{domain}' OK!", flush=True)
        print("\nAll domains validated!\n\nCreating CSR\nChecking order status\nvalid!\n\nDownloading certificate")
        chain, key = certificates.issue_from_external_ca(list(domains), _ISSUERS[directory])
        print("Setting pveproxy certificate and key", flush=True)
        node_settings.install(chain, key, force=True)
        node_settings.reload_proxy()

    return _run_task(kind, work)


def _revoke(_args: list[str], _options: Options) -> int:
    name, _ = _read_domains()
    certificate, _ = node_settings.custom_certificate_files()
    if not certificate.exists():
        raise CommandError(f"can't open '{certificate}' - No such file or directory", errno.ENOENT)

    def work(_task: tasks.Task) -> None:
        _load_account(name)
        print("Revoking old certificate\nDeleting certificate files", flush=True)
        for path in node_settings.custom_certificate_files():
            path.unlink(missing_ok=True)
        node_settings.reload_proxy("Restarting pveproxy to revert to self-signed certificates")

    return _run_task("acmerevoke", work)


_COMMANDS = {
    ("account", "list"): _list_accounts,
    ("account", "register"): _register,
    ("plugin", "add"): _add_plugin,
    ("plugin", "remove"): _remove_plugin,
    ("plugin", "list"): _list_plugins,
    ("cert", "order"): _order,
    ("cert", "renew"): _renew,
    ("cert", "revoke"): _revoke,
}


def run(argv: list[str]) -> int:
    """Run a `pvenode acme` subcommand and return its exit code.

    Raises:
        CommandError: the subcommand is unknown or has failed.
    """
    command = _COMMANDS.get((argv[0], argv[1])) if len(argv) > 1 else None
    if command is None:
        raise CommandError(f"ERROR: unknown command 'pvenode acme {' '.join(argv[:2])}'")
    return command(*arguments.split(argv[2:]))
