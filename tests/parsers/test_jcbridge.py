"""Test that the jc bridge raises ParseError where jc itself would return an empty or wrong result."""

from __future__ import annotations

import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from parsers import jcbridge
from parsers.errors import ParseError

FSTAB = "/dev/pve/root / ext4 errors=remount-ro 0 1\nproc /proc proc defaults 0 0\n"

ZPOOL = """\
  pool: rpool
 state: DEGRADED
status: One or more devices has been taken offline by the administrator.
  scan: scrub repaired 0B in 00:00:12 with 0 errors on Sun Nov  8 00:24:13 2026
config:

\tNAME        STATE     READ WRITE CKSUM
\trpool       DEGRADED     0     0     0
\t  mirror-0  DEGRADED     0     0  1500
\t    sda3    ONLINE       0     0     0
\t    sdb3    OFFLINE      0     0     0

errors: No known data errors
"""

CERTIFICATE = """\
-----BEGIN CERTIFICATE-----
MIIBfTCCASOgAwIBAgIUK5bqRvGz1w0e6HcIPLmyV5eXGMAwCgYIKoZIzj0EAwIw
-----END CERTIFICATE-----
"""

GOOD = {"fstab": FSTAB, "zpool-status": ZPOOL}


@pytest.mark.parametrize("parser", GOOD)
def test_jc_bridge_returns_records_with_all_expected_keys_for_complete_output(parser: str) -> None:
    records = jcbridge.read(parser, GOOD[parser])
    assert all(jcbridge.EXPECTED[parser].keys <= record.keys() for record in records)


def test_jc_bridge_parses_values_from_fstab_and_zpool_status() -> None:
    assert [entry["fs_file"] for entry in jcbridge.read("fstab", FSTAB)] == ["/", "/proc"]
    assert jcbridge.read("zpool-status", ZPOOL)[0]["state"] == "DEGRADED"


def test_every_entry_of_the_jc_bridge_has_a_caller() -> None:
    source = "".join(path.read_text() for path in (Path(__file__).parents[2] / "pvefleet").rglob("*.py"))

    assert [parser for parser in jcbridge.EXPECTED if f'jcbridge.read("{parser}"' not in source] == []


@pytest.mark.parametrize("parser", sorted(jcbridge.EXPECTED))
@pytest.mark.parametrize(
    "text", ["", "\n", "sh: 1: ss: not found\n", "Failed to connect to bus: Host is down\n", "no pools available\n"]
)
def test_jc_bridge_rejects_empty_output_and_error_messages(parser: str, text: str) -> None:
    with pytest.raises(ParseError, match="not the output of this command"):
        jcbridge.read(parser, text)


@pytest.mark.parametrize("parser", GOOD)
def test_jc_bridge_rejects_truncated_output_unless_all_expected_keys_are_present(parser: str) -> None:
    lines = GOOD[parser].splitlines(keepends=True)
    for kept in range(len(lines)):
        try:
            records = jcbridge.read(parser, "".join(lines[:kept]))
        except ParseError:
            continue
        assert records
        assert all(record[key] is not None for record in records for key in jcbridge.EXPECTED[parser].keys)


def test_jc_bridge_rejects_rounded_error_counts_in_zpool_status() -> None:
    with pytest.raises(ParseError, match="zpool status -p") as refusal:
        jcbridge.read("zpool-status", ZPOOL.replace(" 1500", "1.50K"))
    assert refusal.value.line == 9


def test_jc_bridge_converts_an_exception_in_jc_to_a_parse_error() -> None:
    with pytest.raises(ParseError, match="jc could not parse the output"):
        jcbridge.read("x509-cert", CERTIFICATE)


def test_jc_bridge_refuses_a_jc_parser_for_which_it_has_no_validation() -> None:
    with pytest.raises(KeyError):
        jcbridge.read("df", "Filesystem 1K-blocks Used Available Use% Mounted on\n")


def test_importing_the_jc_bridge_does_not_import_jc() -> None:
    script = "import sys, parsers.jcbridge; print('jc' in sys.modules)"
    root = Path(jcbridge.__file__).parents[1]
    result = subprocess.run([sys.executable, "-c", script], cwd=root, capture_output=True, text=True, check=True)
    assert result.stdout.strip() == "False"


def test_jc_bridge_parses_the_subject_and_expiry_of_an_x509_certificate() -> None:
    record = jcbridge.read("x509-cert", certificate())[0]
    assert record["tbs_certificate"]["subject"]["common_name"] == "pve01.example"
    assert record["tbs_certificate"]["validity"]["not_after"] == 1893456000


def certificate() -> str:
    """Return a PEM certificate for pve01.example that expires at the end of 2029."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.oid.NameOID.COMMON_NAME, "pve01.example")])
    signed = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(4711)
        .not_valid_before(datetime(2020, 1, 1, tzinfo=UTC))
        .not_valid_after(datetime(2030, 1, 1, tzinfo=UTC))
        .sign(key, hashes.SHA256())
    )
    return signed.public_bytes(serialization.Encoding.PEM).decode()
