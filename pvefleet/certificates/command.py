"""Command lines about certificates: what they mean, and what is wrong with the files that they name."""

from __future__ import annotations

import hashlib
import re
import ssl
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

from parsers import jcbridge
from parsers.errors import ParseError
from pvefleet.certificates.acme import AddPlugin, Order, Register
from pvefleet.certificates.custom_certificate import SetCertificate
from pvefleet.certificates.renew_certificates import RenewCertificates
from pvefleet.core.errors import UsageError
from pvefleet.facts.acme import PRODUCTION, STAGING, STANDALONE
from pvefleet.fleet.fleet import Fleet
from pvefleet.fleet.places import typed_path

_CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----\n?", re.DOTALL)
_NAME = re.compile(r"[a-zA-Z][a-zA-Z0-9_-]+")
_DOMAIN = re.compile(r"[a-zA-Z0-9][\w-]*(\.[a-zA-Z0-9][\w-]*)+")
_DIRECTORIES = {"staging": STAGING, "production": PRODUCTION}
_ACCOUNTS = {STAGING: "staging", PRODUCTION: "default"}
_MOST_DOMAINS = 6


def renew(fleet: Fleet, *, authority: bool) -> RenewCertificates:
    """Return the renewal that is meant; a new authority takes all nodes."""
    if authority and fleet.named:
        raise UsageError(
            "cannot use --authority with -H: a new CA replaces the certificates of all nodes", hint="omit -H"
        )
    return RenewCertificates(tuple(entry.name for entry in fleet.targets) if fleet.named else (), authority)


def set_certificate(fleet: Fleet, certificate: str, key: str) -> SetCertificate:
    """Return the change that is meant, for the one target.

    Args:
        certificate: a file with the certificate, and those behind it.
        key: the file with its private key.
    """
    (target,) = fleet.targets
    # A key that stands in the same file is not taken along.
    blocks = _CERTIFICATE.findall(_existing(certificate).read_text(encoding="utf-8", errors="replace"))
    try:
        found = jcbridge.read("x509-cert", "".join(blocks))[0]["tbs_certificate"]
        fingerprint = hashlib.sha256(ssl.PEM_cert_to_DER_cert(blocks[0])).hexdigest().upper()
    except (ParseError, ValueError) as error:
        raise UsageError(f"{certificate} does not contain a valid PEM certificate") from error
    ends = float(found["validity"]["not_after"])
    if ends < fleet.environment.clock():
        raise UsageError(f"the certificate in {certificate} has expired")
    names = [
        name
        for one in found.get("extensions") or ()
        if one["extn_id"] == "subject_alt_name"
        for name in one["extn_value"]
    ]
    subjects = ", ".join(map(str, names)) or "an unnamed host"
    return SetCertificate(
        node=target.name,
        chain="".join(blocks),
        fingerprint=":".join(re.findall("..", fingerprint)),
        about=f"{subjects} (valid until {datetime.fromtimestamp(ends, UTC):%Y-%m-%d})",
        key=str(_existing(key)),
    )


def register(contact: str, *, directory: str, account: str, eab: str) -> Register:
    """Return the registration that is meant.

    Args:
        contact: a mail address.
        directory: ``staging``, ``production``, or the address of another authority's directory.
        account: its name; empty for the usual one.
        eab: a file with the key id and key that some authorities ask for, or empty.
    """
    where = _DIRECTORIES.get(directory, directory)
    if not where.startswith("https://"):
        raise UsageError(f"invalid --directory {directory!r}: expected staging, production or an https:// URL")
    if "@" not in contact:
        raise UsageError(f"{contact!r} is not a valid email address")
    name = _named("--account", account or _ACCOUNTS.get(where, "default"))
    return Register(account=name, contact=contact, directory=where, eab=str(_existing(eab)) if eab else "")


def plugin(name: str, *, api: str, data: str, delay: str) -> AddPlugin:
    """Return the plugin that is meant."""
    if not delay.isdecimal():
        raise UsageError(f"invalid --delay {delay!r}: expected a whole number of seconds")
    return AddPlugin(plugin=_named("plugin name", name), api=api, data=str(_existing(data)), delay=int(delay))


def order(fleet: Fleet, domains: Sequence[str], account: str) -> Order:
    """Return the order that is meant, for the one target.

    Args:
        domains: ``NAME`` or ``NAME=PLUGIN`` each; none: what the node is set to.
        account: empty: what the node is set to.
    """
    (target,) = fleet.targets
    wanted = {}
    for one in domains:
        name, _, by = one.partition("=")
        if not _DOMAIN.fullmatch(name):
            raise UsageError(f"invalid --domain {one}: {name!r} is not a valid domain name")
        wanted[name.lower()] = _named("plugin name", by or STANDALONE)
    if len(wanted) > _MOST_DOMAINS:
        raise UsageError(
            f"Proxmox VE supports at most {_MOST_DOMAINS} ACME domains per node, but {len(wanted)} were given"
        )
    return Order(node=target.name, account=_named("--account", account) if account else "", domains=wanted)


def _named(what: str, name: str) -> str:
    if not _NAME.fullmatch(name):
        raise UsageError(f"invalid {what} {name!r}: expected a letter followed by letters, digits, - or _")
    return name


def _existing(path: str) -> Path:
    found = typed_path(path).absolute()
    if not found.exists():
        raise UsageError(f"file not found: {path}")
    return found
