"""``pvenode``, the cluster CA, and the certificate that pveproxy serves.

By default, the ACME server requires external account binding with the key ID ``key-id`` and the key ``swordfish``.
"""

from __future__ import annotations

import json
from pathlib import Path

from lab.pve import arguments
from lab.pve.cfs import CommandError
from tests.support.certificates import CA_CERTIFICATE, CUSTOM_CERTIFICATE, NODE_CERTIFICATE
from tests.support.in_memory.call import Call, Work
from tests.support.in_memory.programs import guests
from tests.support.in_memory.state.certificates import file_of
from tests.support.in_memory.world import World


def issue(world: World, name: str) -> str:
    """Issue a new node certificate, and create the CA if it is missing."""
    for path in (
        (NODE_CERTIFICATE,) if world.fingerprint_of(name, CA_CERTIFICATE) else (CA_CERTIFICATE, NODE_CERTIFICATE)
    ):
        world.issued_certificates += 1
        signature = f" {world.fingerprint_of(name, CA_CERTIFICATE)}" if path == NODE_CERTIFICATE else ""
        world.shared.files[file_of(name, path)] = f"{world.issued_certificates:02X}{signature}"
    return ""


def reload_proxy(world: World, name: str) -> None:
    if not world[name].ignores_reload:
        own = world.fingerprint_of(name, CUSTOM_CERTIFICATE)
        world[name].served_certificate = own or world.fingerprint_of(name, NODE_CERTIFICATE)


def pvesh(call: Call) -> str | None:
    """Return the metadata of the ACME server. No other path is modeled."""
    if tuple(call.argv[1:3]) != ("get", "/cluster/acme/meta"):
        return None
    if call.world.requires_eab is None:
        raise CommandError("Error: GET to the directory failed: connection refused")
    meta: dict[str, object] = {"externalAccountRequired": call.world.requires_eab}
    if call.world.has_acme_terms:
        meta["termsOfService"] = "https://acme.lab.test/terms"
    return json.dumps(meta, separators=(",", ":"))


def pvenode(call: Call) -> Work | str | None:
    world, name, files = call.world, call.name, call.world.shared.files
    operands, options = arguments.split(call.argv[1:])
    guests.require_quorum(world, name)
    chain = file_of(name, CUSTOM_CERTIFICATE)
    key = chain.replace(".pem", ".key")

    def read(path: str) -> str:
        return Path(call.stage.shell.localize(name, path)).read_text()

    match operands:
        case ["cert", "set", chain_file, key_file]:
            files |= {chain: read(chain_file), key: read(key_file)}
            reload_proxy(world, name)
        case ["cert", "delete", _]:
            files.pop(chain, None)
            files.pop(key, None)
            reload_proxy(world, name)
        case ["config", "set"]:
            for setting in options.pop("delete", "").split(","):
                call.node.settings.pop(setting, None)
            call.node.settings |= options
        case ["acme", "account", "register", account, _]:
            answers = call.read_stdin().split()
            if world.requires_eab and answers != [*["y"] * world.has_acme_terms, "key-id", "swordfish"]:
                raise CommandError("Error: POST to newAccount failed: externalAccountRequired")
            files[f"priv/acme/{account}"] = options["directory"]
        case ["acme", "plugin", "add", "dns", plugin]:
            files[f"priv/acme-plugins/{plugin}"] = read(options["data"])
        case ["acme", "plugin", "remove", plugin]:
            del files[f"priv/acme-plugins/{plugin}"]
        case ["acme", "cert", "order"]:
            return _order(call)
        case _:
            return None
    return ""


def _order(call: Call) -> Work:
    call.print("Placing ACME order")
    yield 5.0
    call.world.shared.files[file_of(call.name, CUSTOM_CERTIFICATE)] = "FE"
    reload_proxy(call.world, call.name)
    return "TASK OK"
