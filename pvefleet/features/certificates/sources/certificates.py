"""The certificates in /etc/pve and the one that pveproxy serves, both read on the node with its own openssl."""

from __future__ import annotations

from calendar import timegm
from dataclasses import dataclass
from time import strptime

from parsers.errors import ParseError
from pvefleet.facts.observation import Seen
from pvefleet.facts.pve.fingerprint import CA_CERTIFICATE
from pvefleet.facts.section import ParsedSection
from pvefleet.facts.sources import Answers, Source, yes_or_no
from pvefleet.features.certificates.sources import key_pairs
from pvefleet.features.certificates.sources.handshake import CONNECT, FIND_ADDRESS
from pvefleet.features.certificates.sources.key_pairs import KeyPair, KeyRole, KeyState

NODE_CERTIFICATE = "/etc/pve/local/pve-ssl.pem"
CUSTOM_CERTIFICATE = "/etc/pve/local/pveproxy-ssl.pem"
"""A custom or ACME certificate. If it exists, pveproxy serves it instead of the node certificate."""


@dataclass(frozen=True, slots=True)
class Certificate:
    """One certificate; a missing certificate has only a path. Subject and issuer are in RFC 2253 format.

    Attributes:
        path: the file, whether or not it exists; empty for a served certificate.
        expires_at: the expiry time, in seconds since the epoch.
        fingerprint: SHA-256, in the form that ``pvecm add --fingerprint`` accepts.
        names: the DNS names and IP addresses for which the certificate is valid.
    """

    path: str
    subject: str = ""
    expires_at: float | None = None
    issuer: str = ""
    fingerprint: str = ""
    names: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class CertificateFacts:
    """A node's certificate files, the certificate on its API port, and whether the cluster CA signed the node's."""

    files: Seen[tuple[Certificate, ...]]
    served: Seen[Certificate]
    signed: Seen[bool]
    keys: Seen[tuple[KeyPair, ...]] | None = None

    @property
    def broken_keys(self) -> dict[KeyRole, KeyPair]:
        """The key pairs whose private key is known to be unusable."""
        pairs = self.keys.or_else(()) if self.keys else ()
        return {pair.role: pair for pair in pairs if pair.state is not KeyState.MATCHES}

    def file(self, path: str) -> Certificate | None:
        """Return the certificate at *path*, or None if it is missing or was not read."""
        files = self.files.or_else(())
        return next((file for file in files if file.path == path and file.expires_at is not None), None)

    @property
    def expected(self) -> Certificate | None:
        """The certificate that pveproxy should serve."""
        return self.file(CUSTOM_CERTIFICATE) or self.file(NODE_CERTIFICATE)


_SHOW = "openssl x509 -noout -subject -issuer -enddate -fingerprint -sha256 -ext subjectAltName -nameopt RFC2253"
_NAMES = ("DNS:", "IP Address:")


# The custom certificate is optional, so its absence is not reported. A readable but invalid file counts as missing.
_READ = f"""
for f in {CUSTOM_CERTIFICATE} {NODE_CERTIFICATE} {CA_CERTIFICATE}; do
  if [ -e "$f" ]; then
    pem=$(cat "$f") || exit
    shown=$(printf '%s\\n' "$pem" | {_SHOW} 2>/dev/null)
    case $? in 0) printf 'file=%s\\n%s\\n' "$f" "$shown" ;; 1) echo "missing=$f" ;; *) exit 2 ;; esac
  elif [ "$f" != {CUSTOM_CERTIFICATE} ]; then echo "missing=$f"; fi
done
"""
_ASK_PVEPROXY = rf"""{FIND_ADDRESS}
pem=$({CONNECT} | openssl x509 2>/dev/null) ||
  {{ echo "$at:8006 shows no certificate" >&2; exit 1; }}
printf '%s\n' "$pem" | {_SHOW}
"""
_VERIFY = f"""
[ -e {CA_CERTIFICATE} ] && [ -e {NODE_CERTIFICATE} ] || {{ echo 'a certificate is missing' >&2; exit 3; }}
if openssl verify -no_check_time -CAfile {CA_CERTIFICATE} {NODE_CERTIFICATE} >/dev/null 2>&1; then \
echo yes; else echo no; fi
"""
SOURCES = (
    Source("certificates", _READ, 4, needs_pmxcfs=True),
    Source("certificate-served", _ASK_PVEPROXY, 5),
    Source("certificate-signed", _VERIFY, 4, needs_pmxcfs=True),
    key_pairs.SOURCE,
)


def parse_certificates(answers: Answers) -> CertificateFacts:
    """Return the node's certificates."""
    verify = "openssl verify"
    return CertificateFacts(
        files=answers.read("certificates", "openssl x509", _files),
        served=answers.read("certificate-served", "openssl s_client", lambda text: _certificate("", text.splitlines())),
        signed=answers.read("certificate-signed", verify, lambda text: yes_or_no(verify, text), absent=("is missing",)),
        keys=key_pairs.parse_key_pairs(answers),
    )


def _files(text: str) -> tuple[Certificate, ...]:
    found: list[tuple[str, str, list[str]]] = []
    for line in text.splitlines():
        key, _, path = line.partition("=")
        if key in ("file", "missing"):
            found.append((key, path, []))
        elif found:
            found[-1][2].append(line)
        else:
            raise ParseError("openssl x509", "expected a file name before the certificate", excerpt=line)
    return tuple(Certificate(path) if key == "missing" else _certificate(path, lines) for key, path, lines in found)


def _certificate(path: str, lines: list[str]) -> Certificate:
    values = dict(line.partition("=")[::2] for line in lines)
    properties = {key.rpartition(" ")[2].lower(): value.strip() for key, value in values.items()}
    lacking = [key for key in ("subject", "issuer", "notafter", "fingerprint") if key not in properties]
    if lacking:
        reason = f"missing {', '.join(lacking)} in {path or 'the served certificate'}"
        raise ParseError("openssl x509", reason, "\n".join(lines))
    try:
        ends = timegm(strptime(properties["notafter"], "%b %d %H:%M:%S %Y GMT"))
    except ValueError:
        raise ParseError("openssl x509", "invalid expiry date", excerpt=properties["notafter"]) from None
    listed = [name.strip() for line in lines if line.strip().startswith(_NAMES) for name in line.split(",")]
    names = tuple(name.partition(":")[2] for name in listed)
    return Certificate(path, properties["subject"], float(ends), properties["issuer"], properties["fingerprint"], names)


CERTIFICATES = ParsedSection("certificates", SOURCES, parse_certificates)
"""The node's certificates, the cluster CA, and the certificate that pveproxy serves."""
