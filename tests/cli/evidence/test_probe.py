"""Tests how TCP and ping probes of unresponsive nodes are classified, with scripted answers and with real sockets."""

from __future__ import annotations

import json
import socket
import struct
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from pvefleet.cli.evidence.local_probe import probe_from_this_host
from pvefleet.cli.evidence.probe import build_probe_script, run_probes
from pvefleet.core.errors import OutcomeUnknown
from pvefleet.core.evidence import WORKSTATION, ProbeMethod, ProbeResult, ProbeSign
from pvefleet.core.inventory import Endpoint
from pvefleet.model.evidence.probe_types import ProbeAddress, Suspect
from pvefleet.transport.local import LocalNode
from tests.support.vantage_point import ScriptedVantagePoint

FORWARDED, LINK = Endpoint("127.0.0.9", 2222), Endpoint("10.77.0.2", 22)
PVE02 = Suspect("alias02", "pve02", (ProbeAddress(FORWARDED),), (ProbeAddress(LINK),))
NOW = 1_795_000_000.0


def classify(
    method: ProbeMethod, status: str, text: str = "", stderr: str = "", *, at: Endpoint = LINK
) -> tuple[ProbeSign, str]:
    """Return the sign and the reason that one scripted probe answer produces."""
    node = ScriptedVantagePoint({f"{method.value}-0-0": (status, text, stderr)})
    suspect = Suspect("alias02", "pve02", (), (ProbeAddress(at),))
    probed = run_probes(node, build_probe_script([suspect]), vantage="pve01", nonce="feedface")["alias02"]
    (result,) = (probe for probe in probed.results if probe.way is method)
    return result.sign, result.why


@pytest.mark.parametrize(
    ("status", "text", "stderr", "sign"),
    [
        ("0", "connected\ngreeting SSH-2.0-OpenSSH_10.0p2\n", "", ProbeSign.ALIVE),
        ("0", "connected\nsilent\n", "", ProbeSign.ALIVE),
        ("124", "connected\n", "", ProbeSign.ALIVE),
        ("0", "connected\nclosed\n" * 3, "", ProbeSign.ALIVE),
        ("1", "", "tcp: connect: Connection refused", ProbeSign.ALIVE),
        ("124", "", "", ProbeSign.SILENT),
        ("lost", "", "", ProbeSign.SILENT),
        ("1", "", "tcp: connect: Connection timed out", ProbeSign.SILENT),
        ("1", "", "tcp: connect: No route to host", ProbeSign.SILENT),
        ("1", "", "tcp: connect: Network is unreachable", ProbeSign.UNKNOWN),
        ("1", "", "tcp: pve02: Name or service not known", ProbeSign.UNKNOWN),
        ("127", "", "/bin/sh: 1: exec: bash: not found", ProbeSign.UNKNOWN),
        ("0", "", "", ProbeSign.UNKNOWN),
    ],
)
def test_a_tcp_probe_from_a_peer_is_classified_by_exit_status_and_output(
    status: str, text: str, stderr: str, sign: ProbeSign
) -> None:
    assert classify(ProbeMethod.TCP, status, text, stderr)[0] is sign


@pytest.mark.parametrize(
    ("status", "text", "stderr", "sign"),
    [
        ("0", "connected\ngreeting SSH-2.0-OpenSSH_10.0p2\n", "", ProbeSign.ALIVE),
        ("0", "connected\nsilent\n", "", ProbeSign.SILENT),
        ("0", "connected\nclosed\nconnected\nsilent\n", "", ProbeSign.SILENT),
        ("124", "connected\n", "", ProbeSign.SILENT),
        ("0", "connected\nclosed\n" * 3, "", ProbeSign.UNKNOWN),
        ("1", "", "tcp: connect: Connection refused", ProbeSign.UNKNOWN),
    ],
)
def test_only_an_ssh_banner_is_a_sign_of_life_behind_a_port_forwarder(
    status: str, text: str, stderr: str, sign: ProbeSign
) -> None:
    assert classify(ProbeMethod.TCP, status, text, stderr, at=FORWARDED)[0] is sign


@pytest.mark.parametrize(
    ("status", "stderr", "sign"),
    [
        ("0", "", ProbeSign.ALIVE),
        ("1", "", ProbeSign.SILENT),
        ("124", "", ProbeSign.SILENT),
        ("2", "ping: connect: Network is unreachable", ProbeSign.UNKNOWN),
        ("127", "ping: not found", ProbeSign.UNKNOWN),
    ],
)
def test_a_ping_from_a_peer_is_classified_by_its_exit_status(status: str, stderr: str, sign: ProbeSign) -> None:
    assert classify(ProbeMethod.PING, status, "", stderr)[0] is sign


def test_a_port_forwarder_is_probed_by_tcp_only_and_not_pinged() -> None:
    assert [method for method, _ in ProbeAddress(FORWARDED).paths] == [ProbeMethod.TCP]


class TestPeer:
    def test_the_probe_script_also_reads_the_lrm_status_of_the_probed_node(self) -> None:
        lrm_status = json.dumps({"state": "active", "mode": "active", "timestamp": 17, "results": {}})
        node = ScriptedVantagePoint({"agent-0": ("0", lrm_status, "")})
        probed = run_probes(node, build_probe_script([PVE02]), vantage="pve01", nonce="feedface")["alias02"]
        assert probed.lrm_status is not None
        assert probed.lrm_status.or_none is not None
        assert probed.lrm_status.value.timestamp == 17

    def test_one_probe_script_returns_the_results_for_several_nodes(self) -> None:
        other = Suspect("pve03", "pve03", (), (ProbeAddress(Endpoint("10.77.0.3", 22)),))
        node = ScriptedVantagePoint({"ping-1-0": ("0", "", "")})
        probed = run_probes(node, build_probe_script([PVE02, other]), vantage="pve01", nonce="feedface")
        signs = {
            name: [(probe.place, probe.sign) for probe in probe_round.results] for name, probe_round in probed.items()
        }
        assert signs == {
            "alias02": [("10.77.0.2:22", ProbeSign.SILENT), ("10.77.0.2", ProbeSign.SILENT)],
            "pve03": [("10.77.0.3:22", ProbeSign.SILENT), ("10.77.0.3", ProbeSign.ALIVE)],
        }

    def test_truncated_output_of_the_probe_script_raises_outcome_unknown(self) -> None:
        with pytest.raises(OutcomeUnknown):
            run_probes(
                ScriptedVantagePoint(broken=True), build_probe_script([PVE02]), vantage="pve01", nonce="feedface"
            )


@contextmanager
def listening(greeting: bytes, *, hang_up: str = "") -> Iterator[Endpoint]:
    """Run a loopback server that sends *greeting*, and then keeps the connection open, closes it or resets it."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        held: list[socket.socket] = []

        def serve() -> None:
            while True:
                try:
                    client, _ = listener.accept()
                except OSError:
                    return
                client.sendall(greeting)
                if hang_up == "reset":
                    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                if hang_up:
                    client.close()
                else:
                    held.append(client)

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield Endpoint(*listener.getsockname())
        listener.shutdown(socket.SHUT_RDWR)
        thread.join(5)
        for client in held:
            client.close()


def by_script(endpoint: Endpoint) -> tuple[ProbeResult, ...]:
    suspect = Suspect("pve02", "pve02", (), (ProbeAddress(endpoint),))
    return run_probes(LocalNode("pve01"), build_probe_script([suspect]), vantage="pve01", nonce="n")["pve02"].results


def from_this_host(endpoint: Endpoint) -> tuple[ProbeResult, ...]:
    results = probe_from_this_host([Suspect("pve02", "pve02", (ProbeAddress(endpoint),), ())])["pve02"].results
    assert {result.vantage for result in results} == {WORKSTATION}
    return results


Probe = Callable[[Endpoint], tuple[ProbeResult, ...]]


@pytest.mark.clocked
@pytest.mark.parametrize("probe", [by_script, from_this_host])
class TestRealSockets:
    @pytest.mark.parametrize(
        ("greeting", "hang_up", "sign", "why"),
        [
            (b"SSH-2.0-lab\r\n", "", ProbeSign.ALIVE, "banner received: SSH-2.0-lab"),
            (b"", "", ProbeSign.SILENT, "no response via forwarded port"),
            (b"", "politely", ProbeSign.UNKNOWN, "the port forwarder closed the connection"),
            (b"", "reset", ProbeSign.UNKNOWN, "the port forwarder closed the connection"),
        ],
    )
    def test_a_probe_of_a_forwarded_port_distinguishes_banner_no_response_and_hang_up(
        self, probe: Probe, greeting: bytes, hang_up: str, sign: ProbeSign, why: str
    ) -> None:
        with listening(greeting, hang_up=hang_up) as endpoint:
            assert [(result.sign, result.why) for result in probe(endpoint)] == [(sign, why)]

    def test_a_probe_of_a_closed_forwarded_port_is_inconclusive(self, probe: Probe) -> None:
        with socket.create_server(("127.0.0.1", 0)) as closed:
            endpoint = Endpoint(*closed.getsockname())
        (result,) = probe(endpoint)
        assert (result.sign, result.why) == (ProbeSign.UNKNOWN, "the forwarded port is closed")
