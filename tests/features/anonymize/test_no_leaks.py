"""Private values do not reach an anonymized recording, in any source or encoding."""

from __future__ import annotations

import gzip
import hashlib
import hmac
import io
import json
import re
import tarfile
from base64 import b64decode, b64encode
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address, ip_network
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.core.node import Outcome
from pvefleet.core.objectives import GuestObjectives
from pvefleet.facts.changes import document
from pvefleet.facts.changes.items import ItemKind, Key, Transition, Value
from pvefleet.facts.cluster import NodeReading, RawFacts
from pvefleet.facts.replay import recording
from pvefleet.facts.replay.older_outputs import current_form
from pvefleet.facts.replay.recording import RecordedOptions
from pvefleet.facts.section import all_sections
from pvefleet.facts.sources import Answer, Answers
from pvefleet.features.anonymize.outputs import TEXT_SOURCES
from pvefleet.features.anonymize.poll import AnonymizedPoll, anonymize_poll
from pvefleet.features.anonymize.pseudonyms import Pseudonyms
from pvefleet.features.status.check import checked_sections
from tests.outputs.replay import Capture

MARKER = "zqmarker"
DIGEST = hashlib.sha256(MARKER.encode())
FORMS = (
    MARKER,
    b64encode(MARKER.encode()).decode(),
    MARKER.encode().hex(),
    "".join(f"%{byte:02X}" for byte in MARKER.encode()),
    DIGEST.hexdigest(),
    DIGEST.digest().hex(":").upper(),
    "203.0.113.77",
    "2001:db8:4711::77",
    "52:54:00:12:34:56",
)
PLANTED = " ".join(FORMS).encode() + b"\n"
UPID = "UPID:node:00000001:00000002:6B000001:qmstart:100:root@pam:"
PARIS = Path("/usr/share/zoneinfo/Europe/Paris")


def poll_of(answers: dict[str, Answer]) -> RawFacts:
    outcome = Outcome(MARKER, NodeReading(Answers(answers, 1.0, 2.0), 1.0, 2.0), None, 0.1, f"{MARKER}:22")
    return RawFacts(MARKER, "2026-07-01T00:00:00Z", 1.0, MARKER, frozenset(), ((MARKER, MARKER),), (outcome,))


def anonymize(source: str, output: bytes) -> AnonymizedPoll:
    return anonymize_poll(poll_of({source: Answer(0, output, b"")}), RecordedOptions(), Pseudonyms(b"key"))


def masked_text(text: str, source: str = "unit-journals") -> str:
    loaded = current_form(source, text.encode())
    return anonymize(source, loaded).raw_facts.outcomes[0].value.answers.by_name[source].stdout.decode()


def planted_archive() -> bytes:
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as archive:
        member = tarfile.TarInfo(f"nodes/{MARKER}/lxc/100.conf")
        member.size, member.uname, member.pax_headers = len(PLANTED), MARKER, {"comment": MARKER}
        archive.addfile(member, io.BytesIO(PLANTED))
        link = tarfile.TarInfo("local")
        link.type, link.linkname = tarfile.SYMTYPE, MARKER
        archive.addfile(link)
    return out.getvalue()


def planted_changes() -> bytes:
    text = PLANTED.decode()
    key, value = Key(ItemKind.FILE, text), Value(text, tuple(text.splitlines()), text)
    change = Transition(key, value, value, 1.0, 1.0, "agent")
    return document.encode(document.NodeChanges(1, 1, 1, 1, (), {text: text}, {key: value}, (change,))).encode()


def forms_in_recording(raw_facts: RawFacts, options: RecordedOptions, directory: Path) -> list[str]:
    recording.save(raw_facts, directory, named=options.named, objectives=options.objectives)
    content = b""
    for file in directory.rglob("*.*"):
        data = file.read_bytes()
        content += bytes(file.relative_to(directory)) + data
        if file.name == "guest-configs.out":
            content += gzip.decompress(data.partition(b"\n")[2])
    return [form for form in FORMS if form.lower().encode() in content.lower()]


def test_a_marker_in_every_source_and_in_the_inventory_is_not_in_the_recording(tmp_path: Path) -> None:
    declared = {source.name for section in all_sections().values() for source in section.sources}
    outputs = dict.fromkeys(declared | TEXT_SOURCES | {MARKER}, PLANTED) | {
        "guest-configs": PLANTED + gzip.compress(planted_archive()),
        "changes": planted_changes(),
        "ha-files": PLANTED + b"\n" + planted_archive(),
        "api-fingerprint": f"-----BEGIN CERTIFICATE-----\n{FORMS[1]}\n-----END CERTIFICATE-----\n".encode() + PLANTED,
        "replication-zone": PLANTED + b64encode(PARIS.read_bytes()),
    }
    poll, text = poll_of({name: Answer(0, output, PLANTED) for name, output in outputs.items()}), PLANTED.decode()
    down = f"{MARKER}2"
    error = Unreachable(down, text, reason=UnreachableReason.TIMEOUT, tried=FORMS, hint=text)
    poll = replace(poll, nodes=(*poll.nodes, (down, down)), outcomes=(*poll.outcomes, Outcome(down, None, error, 1.0)))
    options = RecordedOptions(named=(MARKER,), objectives=GuestObjectives(1.0, text, 1, text))

    masked = anonymize_poll(poll, options, Pseudonyms(b"key"))

    assert forms_in_recording(poll, options, tmp_path / "plain") == list(FORMS)
    assert forms_in_recording(masked.raw_facts, masked.options, tmp_path / "masked") == []
    assert not masked.left_out & {source.name for section in checked_sections() for source in section.sources}


@pytest.mark.parametrize(
    ("source", "output"),
    [
        ("added-later", b"1\n"),
        ("quorum", gzip.compress(PLANTED, mtime=0)),
        ("ha-files", b"clock 1\n\n" + PLANTED),
        ("guest-configs", b"own pve01\n" + gzip.compress(planted_archive())[:-20]),
        ("api-fingerprint", PLANTED),
        ("replication-zone", b"UTC\nVFppZjI="),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_unknown_source_or_format_is_left_out(source: str, output: bytes) -> None:
    masked = anonymize(source, output)

    assert masked.left_out == {source}
    assert masked.raw_facts.outcomes[0].value.answers.by_name == {}


@pytest.mark.parametrize(
    ("text", "private"),
    [
        ('/dev/disk/by-id/ata-174519 {"serial": "174519"}', "174519"),
        ("scsi0: local:vm-100-disk-0,serial=4711", "4711"),
        ("name: customer-4711", "4711"),
        ("name: 4711_customer", "4711"),
        ("\tcomment call 555 0199 before a reboot", "555|reboot"),
        ("# the key is under the table", "table"),
        ("  mtu 9000 #call 555 0199", "555"),
        ('{"notes": "a \\"large\\" order 4711"}', "large|4711"),
        ("//server/share /mnt cifs username=admin", "admin"),
        ("subject=postalCode=75001,CN=x", "75001"),
        ("ns1.ip-203-0-113.net static-203-0-113-77", "113"),
        ("77.113.0.203.in-addr.arpa 203.0.113.77.5405 203.000.113.077", "113"),
        ("addr203.0.113.77 ::ffff:203.0.113.77 203%2E0%2E113%2E77", "203"),
        ("22:10.1.113.77 2026-01-02-10.1.113.77", r"10\.1\.113"),
        ("::ffff:5000:7101", "7101"),
        ("IP Address:2001:4711:0:0:0:0:0:1, [2001:4711::1]:22 \\n2001:4711::2: addr2001:4711::3", "4711"),
        ("52-54-00-12-34-56 5254.0012.3456 enx525400123456 mac52:54:00:12:34:56", "12.?34.?56"),
        ("uuid=12345678-1234-1234-1234-123456789012 UUID=1234-5678", "1234"),
        ("guid 8964724684383627849 wwn-0x5000039876543210", "896472|987654"),
        ("%41%42%43 \\x41\\x42 \\101\\102 \\u0418 &#65;", "41|42|102|65"),
        ("Zürich 東京 ٤٧١١", "[^ -~]|rich"),
    ],
)
def test_private_numbers_and_free_text_are_replaced(text: str, private: str) -> None:
    assert re.search(private, text)
    assert not re.search(private, masked_text(text))


@pytest.mark.parametrize("secret", ["Backup#1984", "4815-1623-4277"])
@pytest.mark.parametrize(
    ("source", "template"),
    [
        ("unit-journals", "unit pvedaemon\n1.0 a pvedaemon[7]: <root@pam> update VM 100: -args SECRET\n   SECRET\n"),
        ("unit-journals", "unit pvescheduler\n1.0 a pvescheduler[7]: error: login with SECRET failed\n"),
        ("task-history", f"complete\n{UPID} 6B000002 command '/usr/bin/kvm -x SECRET' failed: got timeout\n"),
        ("machine-states", '{"status": "error SECRET", "log": ["update VM 100: -args SECRET", "SECRET"]}'),
        ("silent-tasks", '{"last": "INFO: SECRET", "backup": ""}'),
        ("pending-imports", "7 /usr/bin/perl /usr/sbin/pvesm add cifs nas --password SECRET\n"),
        ("ssh-journal", "Failed none for SECRET\n"),
    ],
)
def test_a_password_of_numbers_and_listed_words_does_not_survive_in_a_log(
    source: str, template: str, secret: str
) -> None:
    masked = masked_text(template.replace("SECRET", secret), source)

    assert not re.search("1984|4815|1623|4277", masked)
    if template.startswith("{"):
        assert json.loads(masked).keys() == json.loads(template).keys()


def test_a_log_message_keeps_its_time_its_task_and_the_vmid_of_a_guest() -> None:
    line = f"1798358034.000000 node pvedaemon[47110]: VM 9000 failed at 2027-01-02 in {UPID}\n"
    answers = {"unit-journals": Answer(0, line.encode(), b""), "vmlist": Answer(0, b'{"ids": {"9000": {}}}', b"")}

    masked = anonymize_poll(poll_of(answers), RecordedOptions(), Pseudonyms(b"key")).raw_facts.outcomes[0].value

    assert masked.answers.by_name["unit-journals"].stdout.decode() == line


def test_a_hashed_known_host_becomes_the_pseudonym_of_its_node() -> None:
    salt = bytes(range(20))
    hashed = f"|1|{b64encode(salt).decode()}|{b64encode(hmac.digest(salt, MARKER.encode(), 'sha1')).decode()}"
    key = "ssh-ed25519 AAAAC3Nza/key+4711"

    own, known = masked_text(f"host {key} key of room 12\nknows {hashed} {key}", "ssh-keys").splitlines()

    assert re.fullmatch("host ssh-ed25519 AAAA[0-9a-f]{40}", own)
    assert known == own.replace("host", "knows anon001")


def test_a_time_zone_keeps_only_its_current_offset() -> None:
    path, rules = masked_text(f"{PARIS}\n{b64encode(PARIS.read_bytes()).decode()}", "replication-zone").split()
    zone = ZoneInfo.from_file(io.BytesIO(b64decode(rules)))

    assert "Paris" not in path
    assert datetime(2026, 1, 1, tzinfo=UTC).astimezone(zone).utcoffset() == timedelta(hours=2)


@given(st.ip_addresses(v=4) | st.ip_addresses(network="2000::/3"), st.integers(8, 128), st.binary(max_size=8))
def test_pseudonyms_of_addresses_keep_their_subnets_and_kinds(address, length: int, key: bytes) -> None:
    assume(address.packed[0] not in (0, 127, 255))
    network = ip_network((address, min(length, address.max_prefixlen)), strict=False)
    outside = type(address)(int(address) ^ network.num_addresses)

    texts = Pseudonyms(key).mask(f"{address} {outside} {network}").split()

    masked = ip_address(texts[0])
    assert masked != address
    assert masked in ip_network(texts[2])
    assert ip_address(texts[1]) not in ip_network(texts[2])
    assert not masked.is_loopback
    assert (masked.is_multicast, masked.is_link_local) == (address.is_multicast, address.is_link_local)


@pytest.mark.parametrize("text", ["203.0.113.77", "52:54:00:12:34:56", DIGEST.hexdigest()])
def test_pseudonyms_cannot_be_recomputed_without_the_key(text: str) -> None:
    assert Pseudonyms(b"one").mask(text) != Pseudonyms(b"other").mask(text)


@pytest.mark.parametrize("capture", ["states-queued", "states-restart-loop"])
@pytest.mark.parametrize("microseconds", ["7", "712345678", "7123456789012", "71234567890123"])
def test_the_states_of_units_are_kept(capture: str, microseconds: str) -> None:
    text = re.sub(r"Monotonic=\d+", f"Monotonic={microseconds}", Capture(f"debian-13/systemctl/{capture}").text)

    assert masked_text(text, "unit-states") == text
