"""The options, guards and cleanup of the conformance suite. docs/acceptance.md describes how to run the suite."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache

import pytest

from pvefleet.cli.read_only import how_to_allow_changes
from pvefleet.core.errors import PvefleetError
from pvefleet.transport.environment import current_environment
from pvefleet.transport.inventory import load_inventory
from pvefleet.transport.paths import require_hosts_toml
from tests.acceptance.conformance.cluster import Cluster
from tests.acceptance.conformance.command_line import CommandLine
from tests.acceptance.conformance.guests import NAME, Container, Guest, Vm, existing_guest, foreign_guests
from tests.acceptance.conformance.power import Power
from tests.acceptance.conformance.result_table import ResultTable
from tests.acceptance.conformance.storages import Storage, storages_of

_TABLE = ResultTable()
_USAGE, _REFUSED = 2, 3


def pytest_addoption(parser: pytest.Parser) -> None:
    add = parser.getgroup("pvefleet").addoption
    add("--change-cluster", default="", metavar="NAME", help="allow changes to this disposable cluster")
    add("--lose-node", action="store_true", help="also cut the power of the last node, and remove and join that node")
    add("--power-off", default="", metavar="COMMAND", help="cut the last node's power; by default, its BMC is used")
    add("--power-on", default="", metavar="COMMAND", help="power the last node on")


def pytest_configure(config: pytest.Config) -> None:
    if bool(config.getoption("power_on")) != bool(config.getoption("power_off")):
        raise pytest.UsageError("--power-off and --power-on must be given together")
    config.addinivalue_line("markers", "storages(description, where): run only on the storages that *where* accepts")
    config.addinivalue_line("markers", "one_node: the test does not need three nodes")
    config.pluginmanager.register(_TABLE)


def pytest_sessionstart(session: pytest.Session) -> None:
    """Read the storages before the collection, during which a refusal would be shown as a traceback."""
    if session.config.getoption("change_cluster"):
        _guest_storages(session.config)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Repeat each test that has a guest for every suitable storage of the cluster."""
    if "storage" not in metafunc.fixturenames:
        return
    storages = _guest_storages(metafunc.config) if metafunc.config.getoption("change_cluster") else []
    reason = "needs a storage for guests on every node"
    if marker := metafunc.definition.get_closest_marker("storages"):
        storages = [storage for storage in storages if marker.kwargs["where"](storage)]
        reason = f"needs {marker.args[0]} on every node"
    if not metafunc.config.getoption("change_cluster"):
        reason = "needs --change-cluster"
    # The ID is the type, because the result table has no names.
    cases = [pytest.param(storage, id=storage.type) for storage in storages]
    metafunc.parametrize("storage", cases or [pytest.param(None, id="none", marks=pytest.mark.skip(reason=reason))])


@cache
def _guest_storages(config: pytest.Config) -> list[Storage]:
    return [
        storage for storage in storages_of(_connect(config)) if storage.allows("images") or storage.allows("rootdir")
    ]


@pytest.fixture(scope="session")
def cluster(pytestconfig: pytest.Config) -> Cluster:
    """The cluster that pvefleet's commands act on without ``-H``."""
    return _connect(pytestconfig)


@cache
def _connect(pytestconfig: pytest.Config) -> Cluster:
    try:
        inventory = load_inventory(require_hosts_toml(current_environment()))
        clusters = inventory.clusters
        entry = next((entry for entry in clusters if entry.default or len(clusters) == 1), None)
        if entry is None:
            pytest.exit("set default = true for the cluster under test in hosts.toml", _USAGE)
        if (typed := pytestconfig.getoption("change_cluster")) not in ("", entry.name):
            pytest.exit(f"refused: the default cluster in hosts.toml is not {typed}", _REFUSED)
        if typed and (remedy := how_to_allow_changes(current_environment(), inventory, entry.name)):
            pytest.exit(f"refused: the cluster is read-only; to allow changes, {remedy}", _REFUSED)
        cluster = Cluster(entry)
        _TABLE.versions = [node.version for node in cluster.nodes]
    except PvefleetError as error:
        pytest.exit(error.message, int(error.exit_code))
    return cluster


@pytest.fixture(scope="session")
def reports(tmp_path_factory: pytest.TempPathFactory) -> CommandLine:
    """The command line for tests that only read."""
    return CommandLine(tmp_path_factory.mktemp("state"))


@pytest.fixture
def pvefleet(cluster: Cluster, reports: CommandLine, request: pytest.FixtureRequest) -> Iterator[CommandLine]:
    """The command line for tests that change the cluster. Every fixture that makes a change depends on this guard."""
    if not request.config.getoption("change_cluster"):
        pytest.skip("needs --change-cluster")
    _require_only_own_guests(cluster)
    if len(cluster.nodes) < 3 and not request.node.get_closest_marker("one_node"):
        pytest.skip("needs three nodes")
    names = re.findall(r"cluster_name: (\S+)", cluster.first.read("/etc/pve/corosync.conf"))
    if names != [cluster.name] or cluster.configured("name").keys() != {node.name for node in cluster.nodes}:
        pytest.exit("refused: corosync.conf and hosts.toml differ in the cluster's name or nodes", _REFUSED)
    if runs := reports.open_runs():
        pytest.exit(f"refused: a run is open. Abort it with: pvefleet run.clean --run {runs[0]}", _REFUSED)
    _clean_up(cluster)
    yield reports
    try:
        for run in reports.open_runs():
            reports.change("run.clean", "--run", run)
    finally:
        _clean_up(cluster)


@pytest.fixture
def vm(cluster: Cluster, pvefleet: CommandLine, storage: Storage) -> Guest:
    """A running VM on the last node."""
    return _create(Vm, cluster, storage)


@pytest.fixture(params=[Vm, Container], ids=["vm", "container"])
def guest(cluster: Cluster, pvefleet: CommandLine, storage: Storage, request: pytest.FixtureRequest) -> Guest:
    """A running VM or container on the last node."""
    return _create(request.param, cluster, storage)


def _create(kind: type[Guest], cluster: Cluster, storage: Storage) -> Guest:
    if not storage.allows(kind.content):
        pytest.skip(f"needs the content type {kind.content}")
    return kind.create(cluster, storage)


@pytest.fixture
def power(cluster: Cluster, pvefleet: CommandLine, pytestconfig: pytest.Config) -> Iterator[Power]:
    """The power of the last node, which is on again after the test."""
    if not pytestconfig.getoption("lose_node"):
        pytest.skip("needs --lose-node")
    power = Power(cluster, pvefleet, pytestconfig.getoption("power_off"), pytestconfig.getoption("power_on"))
    if not (power.off_command or cluster.last.entry.bmc):
        pytest.skip("needs a BMC or power commands")
    yield power
    power.restore()


def _require_only_own_guests(cluster: Cluster) -> None:
    if foreign := foreign_guests(cluster):
        pytest.exit(f"refused: the cluster has a guest that the suite did not create: {foreign[0]}", _REFUSED)


def _clean_up(cluster: Cluster) -> None:
    """Remove what a test, or a suite that was killed, has left."""
    first, vmids = cluster.first, cluster.owners()
    if not vmids:
        return
    cluster.wait_until_complete()
    _require_only_own_guests(cluster)
    if f"node-affinity: {NAME}" in first.read("/etc/pve/ha/rules.cfg").splitlines():
        first.output("ha-manager rules remove %s", NAME)
    for vmid in vmids:
        existing_guest(cluster, vmid).remove()
    if f"group: {NAME}" in first.read("/etc/pve/ha/groups.cfg").splitlines():
        first.output("ha-manager groupremove %s", NAME)
    lrm_status = f"/etc/pve/nodes/{cluster.last}/lrm_status"
    if "maintenance" in first.read(lrm_status):
        first.output("ha-manager crm-command node-maintenance disable %s", cluster.last)
        first.wait_for("! grep -q maintenance %s /etc/pve/ha/manager_status", lrm_status)
    # HA keeps the watchdogs armed for many minutes after its last resource, and would fence a node in the next test.
    for node in cluster.nodes:
        node.output("[ ! -d /run/watchdog-mux.active ] || systemctl restart pve-ha-lrm pve-ha-crm")
