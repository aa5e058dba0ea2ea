"""Build the certificate procedures from command line arguments, and validate the files that the arguments name."""

from __future__ import annotations

import hashlib
import re
import ssl
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from parsers import jcbridge
from parsers.errors import ParseError
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UsageError
from pvefleet.features.certificates.acme import AddAcmePlugin, OrderCertificate, RegisterAcmeAccount
from pvefleet.features.certificates.custom_certificate import SetCertificate
from pvefleet.features.certificates.renew_certificates import RenewCertificates
from pvefleet.features.certificates.sources.acme import PRODUCTION, STAGING, STANDALONE
from pvefleet.transport.environment import expand_path

_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----\n?", re.DOTALL)
_NAME = re.compile(r"[a-zA-Z][a-zA-Z0-9_-]+")
_DOMAIN = re.compile(r"[a-zA-Z0-9][\w-]*(\.[a-zA-Z0-9][\w-]*)+")
_DIRECTORIES = {"staging": STAGING, "production": PRODUCTION}
_ACCOUNTS = {STAGING: "staging", PRODUCTION: "default"}
_MAX_DOMAINS = 6


def renew_certificates(fleet: Fleet, *, authority: bool) -> RenewCertificates:
    """Return the procedure of ``cluster.renew-certs``. A new CA always applies to all nodes."""
    if authority and len(fleet.targets) < len(fleet.entries):
        raise UsageError(
            "cannot use --authority with -H: a new CA replaces the certificates of all nodes", hint="omit -H"
        )
    nodes = tuple(entry.name for entry in fleet.targets) if fleet.named and not authority else ()
    return RenewCertificates(nodes, authority)


def set_certificate(fleet: Fleet, certificate: str, key: str) -> SetCertificate:
    """Return the procedure of ``cluster.cert-set`` for the single target node.

    Args:
        certificate: a file with the certificate, followed by its chain.
        key: the file with the certificate's private key.
    """
    (target,) = fleet.targets
    # Extract only the certificates, in case the file also contains the private key.
    blocks = _CERTIFICATE.findall(_existing_path(certificate).read_text(encoding="utf-8", errors="replace"))
    try:
        fields = jcbridge.read("x509-cert", "".join(blocks))[0]["tbs_certificate"]
        fingerprint = hashlib.sha256(ssl.PEM_cert_to_DER_cert(blocks[0])).hexdigest().upper()
    except (ParseError, ValueError) as error:
        raise UsageError(f"{certificate} does not contain a valid PEM certificate") from error
    expires = float(fields["validity"]["not_after"])
    if expires < fleet.environment.clock():
        raise UsageError(f"the certificate in {certificate} has expired")
    names = [
        name
        for extension in fields.get("extensions") or ()
        if extension["extn_id"] == "subject_alt_name"
        for name in extension["extn_value"]
    ]
    subjects = ", ".join(map(str, names)) or "an unnamed host"
    return SetCertificate(
        node=target.name,
        chain="".join(blocks),
        fingerprint=":".join(re.findall("..", fingerprint)),
        about=f"{subjects} (valid until {datetime.fromtimestamp(expires, UTC):%Y-%m-%d})",
        key=str(_existing_path(key)),
    )


def register_acme_account(contact: str, *, directory: str, account: str, eab: str) -> RegisterAcmeAccount:
    """Return the procedure of ``cluster.acme-register``.

    Args:
        contact: an email address.
        directory: ``staging``, ``production``, or the directory URL of another CA.
        account: the account name; empty for the default name.
        eab: a file with the key ID and key for external account binding, which some CAs require; otherwise empty.
    """
    url = _DIRECTORIES.get(directory, directory)
    if not url.startswith("https://"):
        raise UsageError(f"invalid --directory {directory!r}: expected staging, production or an https:// URL")
    if eab and url in (STAGING, PRODUCTION):
        hint = "pass the --directory URL of the CA that has issued the key, or omit --eab"
        raise UsageError("cannot use --eab with Let's Encrypt, which has no external account binding", hint=hint)
    if "@" not in contact:
        raise UsageError(f"{contact!r} is not a valid email address")
    name = _validated_name("--account", account or _ACCOUNTS.get(url, "default"))
    return RegisterAcmeAccount(
        account=name, contact=contact, directory=url, eab=str(_existing_path(eab)) if eab else ""
    )


def add_acme_plugin(name: str, *, api: str, data: str, delay: str) -> AddAcmePlugin:
    """Return the procedure of ``cluster.acme-plugin``."""
    if not delay.isdecimal():
        raise UsageError(f"invalid --delay {delay!r}: expected a whole number of seconds")
    return AddAcmePlugin(
        plugin=_validated_name("plugin name", name), api=api, data=str(_existing_path(data)), delay=int(delay)
    )


def order_certificate(fleet: Fleet, domains: Sequence[str], account: str) -> OrderCertificate:
    """Return the procedure of ``cluster.acme-order`` for the single target node.

    Args:
        domains: each as ``NAME`` or ``NAME=PLUGIN``; empty keeps the node's configured domains.
        account: the ACME account; empty keeps the node's configured account.
    """
    (target,) = fleet.targets
    wanted = {}
    for argument in domains:
        name, _, plugin_name = argument.partition("=")
        if not _DOMAIN.fullmatch(name):
            raise UsageError(f"invalid --domain {argument}: {name!r} is not a valid domain name")
        wanted[name.lower()] = _validated_name("plugin name", plugin_name or STANDALONE)
    if len(wanted) > _MAX_DOMAINS:
        raise UsageError(
            f"Proxmox VE supports at most {_MAX_DOMAINS} ACME domains per node, but {len(wanted)} were given"
        )
    return OrderCertificate(
        node=target.name, account=_validated_name("--account", account) if account else "", domains=wanted
    )


def _validated_name(label: str, name: str) -> str:
    if not _NAME.fullmatch(name):
        raise UsageError(f"invalid {label} {name!r}: expected a letter followed by letters, digits, - or _")
    return name


def _existing_path(path: str) -> Path:
    absolute = expand_path(path).absolute()
    if not absolute.exists():
        raise UsageError(f"file not found: {path}")
    return absolute
