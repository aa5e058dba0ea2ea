"""The single file at a node's console, on its own python3: the whole cluster, or what is left of it."""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest

from lab.client import Lab
from lab.launch import free_block
from pvefleet.agent import single_file
from pvefleet.recovery.backup.encryption import DECRYPT
from tests.support.console import typed
from tests.support.corosync_lab import sh
from tests.support.labs import replace_later, shared
from tests.support.scenarios.lab_maintenance import running
from tests.support.waiting import last_of, wait_until
from tests.system.conftest import FIRST_BLOCK, Operator, Ran

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

FILE, NODE = "/root/pvefleet.pyz", "pve03"
made = cache(single_file.build_from_running_program)
Console = Callable[..., Ran]


@pytest.fixture
def console(operator: Operator, lab: Lab) -> Console:
    """Type at pve03, which has the file and nothing else of ours, and see how it ends."""
    assert lab.exec(NODE, ["sh", "-c", f"cat >{FILE}"], stdin=made())[0] == 0

    def run(*words: str, code: int | None = 0, stdin: bytes = b"") -> Ran:
        ran = typed(lab, NODE, "python3", "-I", "-S", FILE, *words, stdin=stdin)
        assert code in (None, ran.exit), f"{words}: {ran.exit}\n{ran.out}{ran.err}"
        return ran

    return run


def states(ran: Ran) -> list[str]:
    return [row["state"] for row in ran.document["nodes"]]


def without_quorum(console: Console) -> Ran:
    def status() -> Ran:
        return console("-t", "2", "cluster.status", "--json", code=None)

    return last_of(status, lambda ran: ran.document["quorum"]["quorate"] is False, 60)


def test_it_shows_the_whole_cluster_or_its_own_view(console: Console, lab: Lab) -> None:
    assert states(console("cluster.status", "--json")) == ["online"] * 3
    alone = console("--alone", "cluster.status", "--json")
    assert (alone.document["here"], states(alone)) == (NODE, ["not-seen", "not-seen", "online"])

    lab.cut("pve01", link=0)
    assert console("cluster.status", "--json", code=None).node("pve01")["via"] == "10.78.0.1:22"

    lab.cut(NODE)
    cut_off = without_quorum(console)
    assert (cut_off.exit, cut_off.document["nodes_read"], cut_off.node(NODE)["via"]) == (5, 1, "local")


def test_what_takes_a_library_on_a_workstation_works_without(console: Console, lab: Lab) -> None:
    assert console("node.ssh", "pve01", "--", "uname", "-n").out == "pve01\n"
    assert console("cluster.trust").out.count("known") >= 3
    assert console("--complete", "--", "pvefleet node.drain pve0").out.split() == list(lab.names)
    assert "no hosts.toml is needed" in console("cluster.discover", "pve01", code=2).err
    files = ("--cert", "/etc/pve/local/pve-ssl.pem", "--key", "/etc/pve/local/pve-ssl.key")
    console("cluster.cert-set", NODE, *files, "--plan")
    console("-H", "pve01", "cluster.backup", "--to", "/root/kept", "--with-secrets", stdin=b"word\n")
    assert "config.db" in sh(lab, NODE, f"cat /root/kept/*/* | {DECRYPT} -pass pass:word | tar -tz")[1]


def test_a_snapshot_is_taken_of_its_guests_and_its_run_is_known_there(console: Console) -> None:
    taken = console("--alone", "snapshot.create", "@all", "before", "--yes", "--json")
    assert json.loads(taken.out.splitlines()[-1])["state"] == "done"

    (run,) = json.loads(console("--alone", "run.list", "--json").out)
    assert run["procedure"] == "snapshot.create"
    console("--alone", "snapshot.delete", "@all", "before", "--yes")


def test_a_change_of_all_nodes_is_killed_leaves_no_ssh_and_is_resumed(console: Console, lab: Lab) -> None:
    begin = f"python3 -IS {FILE} cluster.restart-corosync --yes --json >/root/told 2>&1 </dev/null & "
    until = "timeout 60 sh -c 'until grep -q intent /root/told; do sleep 0.2; done' && pgrep -x ssh && kill -9 $!"
    assert typed(lab, NODE, "sh", "-c", begin + until).exit == 0

    assert wait_until(lambda: sh(lab, NODE, "pgrep -x ssh; ls /run | grep pvefleet-ssh")[1] == "", 10)
    console("run.resume", "--yes")


def test_a_node_that_slept_through_a_change_fetches_it(console: Console, lab: Lab) -> None:
    lab.exec(NODE, ["systemctl", "stop", "corosync"])
    newer = "cd /etc/pve && sed 's/config_version: .*/&0/' corosync.conf >newer && mv newer corosync.conf"
    assert wait_until(lambda: sh(lab, "pve01", newer)[0] == 0, 30)

    console("cluster.refresh-node", NODE, "--yes")

    assert states(console("cluster.status", "--json", code=None)) == ["online"] * 3


def test_the_last_node_gets_quorum_and_a_dead_ones_guest_by_the_operators_word(console: Console, lab: Lab) -> None:
    replace_later()
    lab.kill("pve01")
    lab.kill("pve02")
    without_quorum(console)
    off = ("--off", "pve01=no cord", "--off", "pve02=no cord")

    # Its own cable may be out: silence proves nothing.
    console("-t", "2", "cluster.expected", "1", "--plan", code=3)
    for change in (("cluster.expected", "1"), ("guest.failover", "pve02", "--guests", "101", "--start", "all")):
        text = console("-t", "2", *change, *off, "--plan", "--json").document["confirmation"]
        console("-t", "2", *change, *off, "--confirm", text)

    assert sh(lab, NODE, "qm status 101")[1].strip() == "status: running"


def test_no_word_counts_against_nodes_that_answer(console: Console, lab: Lab) -> None:
    for name in ("pve01", "pve02"):
        lab.exec(name, ["systemctl", "stop", "corosync"])
    without_quorum(console)

    refused = console("--alone", "cluster.expected", "1", "--off", "pve01=so", "--off", "pve02=so", "--plan", code=3)

    assert "shows signs of life" in " ".join(refused.out.split())


def test_a_node_whose_cables_are_out_separates_itself(console: Console, lab: Lab) -> None:
    replace_later()
    console("cluster.reset", NODE, "--plan", code=3)
    sh(lab, NODE, "pct stop 102; pct stop 105")
    lab.cut(NODE)
    without_quorum(console)
    risks = ("--accept", "SEP-E-0009=the others have them", "--accept", "SEP-W-0005=they stay here")

    done = console("--alone", "cluster.reset", NODE, *risks, "--confirm", f"reset {NODE}")

    assert "cluster.remove" in done.out
    assert sh(lab, NODE, "ls /etc/pve/nodes; test -e /etc/corosync/corosync.conf")[0] == 1


def test_its_own_reboot_is_left_to_another_machine(
    console: Console, operator: Operator, lab: Lab, tmp_path: Path
) -> None:
    before = running(lab)
    console("node.shutdown", NODE, "--plan", code=3)
    console("cluster.remove", NODE, "--plan", code=2)

    assert "run.resume" in console("node.reboot", NODE, "--yes", code=20).out
    assert NODE not in running(lab).values()
    operator.change(tmp_path, "run.resume")

    assert running(lab) == before


def test_with_a_hosts_toml_a_node_begins_a_cluster_and_takes_another_in(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    def start() -> Lab:
        return Lab.up(tmp_path_factory.mktemp("blank"), nodes=2, blank=True, block=free_block(FIRST_BLOCK), tied=True)

    lab = shared("console-blank", start)
    lab.exec("pve01", ["sh", "-c", f"cat >{FILE}"], stdin=made())
    key = lab.exec("pve01", ["cat", "/root/.ssh/id_rsa.pub"])[1]
    lab.exec("pve02", ["tee", "-a", "/root/.ssh/authorized_keys"], stdin=key)
    assert states(typed(lab, "pve01", "python3", FILE, "cluster.status", "--json")) == ["not-clustered"]
    listed = "".join(f'[clusters.new.nodes.{one.name}]\naddress = "{one.address(0)}"\n' for one in lab.spec.members)
    lab.exec("pve01", ["sh", "-c", "mkdir /etc/pvefleet && cat >/etc/pvefleet/hosts.toml"], stdin=listed.encode())

    for words in (("cluster.trust",), ("cluster.create", "new", "pve01"), ("cluster.join", "pve02")):
        ran = typed(lab, "pve01", "python3", FILE, *words, "--yes")
        assert ran.exit == 0, ran.out + ran.err

    assert states(typed(lab, "pve01", "python3", FILE, "cluster.status", "--json")) == ["online"] * 2
