"""Secrets on the nodes of a lab reach no screen, recording, journal, alert or record, unless the operator asks."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from lab.client import Lab
from pvefleet.facts.pve import pmxcfs
from pvefleet.facts.section import all_sections
from pvefleet.facts.sources import compose_script, decode_answers
from tests.support.console import run_on_console
from tests.support.labs import mark_lab_for_replacement
from tests.support.random_secrets import CT_FIELDS, KNOWN_FILES, SNAPSHOT, VM_FIELDS, Secrets
from tests.system.conftest import Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(1200)]

VM, CT = "/etc/pve/nodes/*/qemu-server/101.conf", "/etc/pve/nodes/*/lxc/102.conf"
REPORTS = (
    *("cluster.status", "cluster.check", "cluster.changes", "cluster.corosync", "node.check-boot", "guest.list"),
    *("ha.status", "replication.status", "snapshot.orphans", "guest.backups", "runbook.drill"),
)
PLANS = ("node.drain pve02", "cluster.remove pve03", "snapshot.rollback 101 old", "guest.migrate 101 --to pve03")
STORED_ON_NODE = "tar -c --exclude=backups --exclude='*.pyz' /var/lib/pvefleet /var/tmp/alerts 2>/dev/null"


def sh(lab: Lab, node: str, script: str, stdin: str = "") -> bytes:
    code, out, error = lab.exec(node, ["sh", "-ec", script], stdin=stdin.encode())
    assert code == 0, error
    return out


def plant(lab: Lab, secrets: Secrets, names: list[str]) -> None:
    """Write new secrets over those of an earlier call."""
    for name in names:
        chmod = "" if name.startswith("/etc/pve/") else f"; chmod {secrets.mode():o} {name}"
        sh(lab, "pve02", f"mkdir -p {Path(name).parent}; cat >{name}{chmod}", secrets.content())
    for name, layout in KNOWN_FILES.items():
        original = f"/tmp/{Path(name).name}"
        save = f"mkdir -p {Path(name).parent}; [ -e {original} ] || cat {name} >{original} || :"
        sh(lab, "pve02", f"{save}; cat {original} - >{name}", secrets.fill(layout))
    for pattern, fields in ((VM, VM_FIELDS), (CT, CT_FIELDS)):
        original = f"/tmp/{Path(pattern).name}"
        old = sh(lab, "pve02", f"[ -e {original} ] || grep -v ^smbios1 {pattern} >{original}; cat {original}").decode()
        text = secrets.fill(fields) + old + secrets.fill("The login is {}\n" + SNAPSHOT.format(name="old"))
        sh(lab, "pve02", f'set -- {pattern}; cat >"$1"', text)


def sent_by(lab: Lab, node: str) -> dict[str, bytes]:
    """Return the raw answers of every source, before pvefleet has parsed or redacted them."""
    answers = {}
    for section in (section for section in all_sections().values() if not section.is_variant):
        sources = [source for source in section.sources if source.name not in (*answers, pmxcfs.PROBE.name)]
        script = compose_script(sources, pmxcfs.PROBE)
        output = lab.exec(node, ["sh", "-s", "nonce"], stdin=script.encode(), timeout=200)[1]
        answers |= decode_answers(output, "nonce").by_name
    assert b"withheld" in answers["replication-storages"].stdout
    return {name: answer.stdout or answer.stderr for name, answer in answers.items()}


@pytest.mark.story
def test_planted_secrets_stay_on_their_node(operator: Operator, lab: Lab, inventory: Path, tmp_path: Path, request):
    mark_lab_for_replacement()
    secrets, operator = Secrets(request.config.option.sample_seed), Operator(inventory)
    names, outputs = secrets.file_names(30), dict[str, bytes]()

    def fab(command: str) -> str:
        result = operator.fab(*shlex.split(command), seconds=200, COLUMNS="400")
        assert result.exit in (0, 3, 4, 5, 13, 20), (command, result.err)
        outputs[command] = (result.out + result.err).encode()
        return result.out

    settings = inventory.with_name("alerts.toml")
    settings.write_text('[command]\nrun = ["/bin/sh", "-c", "cat >>/var/tmp/alerts"]\n')
    settings.chmod(0o600)
    plant(lab, secrets, names)
    fab("node.install --yes")
    plant(lab, secrets, names)
    sh(lab, "pve02", "systemctl stop pvedaemon")
    assert run_on_console(lab, "pve01", "pvefleet", "node.record").exit == 0

    on_nodes = sent_by(lab, "pve02")
    assert "to inspect it" in fab("cluster.changes --wide")
    assert "suspect: " in fab("cluster.status")
    for number, report in enumerate(REPORTS):
        fab(f"{report} --json --debug --record {tmp_path}/stored/{number}")
    fab(f"cluster.check --record {tmp_path}/stored/anonymous --anonymize")
    for plan in PLANS:
        fab(f"{plan} --plan")
    fab("snapshot.create 101,102 new --yes --debug")
    fab("guest.start 101 --yes")
    fab(f"cluster.backup --to {tmp_path}/stored/download")
    for command in (f"snapshot.list 101 --json --record {tmp_path}/stored/list", "snapshot.config 101 current"):
        fab(command)
        assert secrets.found_in(outputs.pop(command)), "the operator has asked for these items"
    sh(lab, "pve02", "cat >>/etc/pve/storage.cfg", secrets.fill("password {}\n"))
    assert "'password …'" in fab("cluster.check --wide")
    for node in lab.names:
        run_on_console(lab, node, "pvefleet", "node.record", "--alerts")

    files = (*(tmp_path / "stored").rglob("*"), *inventory.with_name("operator").rglob("*"))
    outputs |= {str(file): file.read_bytes() for file in files if file.is_file()}
    leaks = {name: found for name, data in outputs.items() if (found := secrets.found_in(data))}
    on_nodes |= {node: lab.exec(node, ["sh", "-c", STORED_ON_NODE])[1] for node in lab.names}
    assert all(b"changes.json.gz" in on_nodes[node] for node in lab.names)
    assert any(b"var/tmp/alerts" in on_nodes[node] for node in lab.names)
    # The nodes compare checksums, so they send and store those.
    leaks |= {name: found for name, data in on_nodes.items() if (found := secrets.found_in(data, with_checksums=False))}
    assert leaks == {}
