"""One scenario for each procedure: its in-memory cluster, its options, and the step in which it is killed.

The journals of each release are written from this table, and every later version resumes them on the same clusters.
Never change the cluster or the typed input of an entry. The options, accepted risks and interrupted step of an old run
are read from its stored journal.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from pvefleet.certificates.acme import AddAcmePlugin, OrderCertificate, RegisterAcmeAccount
from pvefleet.certificates.custom_certificate import DeleteCertificate, SetCertificate
from pvefleet.certificates.renew_certificates import RenewCertificates
from pvefleet.cluster.preflight_report import Candidate
from pvefleet.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.cluster_power.start_cluster import StartCluster
from pvefleet.corosync.change_links import AddLink, ChangeLink, RemoveLink
from pvefleet.corosync.expected_votes.procedure import RestoreExpectedVotes, SetExpectedVotes
from pvefleet.corosync.refresh_node import RefreshNode
from pvefleet.corosync.restart_corosync import RestartCorosync
from pvefleet.corosync.set_totem import SetTotem
from pvefleet.corosync.test_link import TestLink
from pvefleet.facts.acme import STAGING
from pvefleet.failover.decide import FailoverOptions
from pvefleet.failover.procedure import Failover
from pvefleet.failover.salvage import Salvage
from pvefleet.guest_power.procedures import RebootGuests, ResumeGuests, ShutDownGuests, StartGuests, StopGuests
from pvefleet.guests.replication_jobs import JobSettings
from pvefleet.guests.unlock import RemoveLock
from pvefleet.ha.disarm import ArmHa, DisarmHa
from pvefleet.ha.manage_groups import AddGroup, RemoveGroup, SetGroup
from pvefleet.ha.manage_resources import AddGuests, DisableGuests, EnableGuests, RemoveGuests, SetGuests
from pvefleet.ha.manage_rules import AddRule, RemoveRule, SetRule
from pvefleet.ha.recover import RecoverGuest
from pvefleet.ha.rule_request import RuleRequest
from pvefleet.maintenance.drain_node import Drain
from pvefleet.maintenance.reboot_nodes import Reboot
from pvefleet.maintenance.shutdown_node import Shutdown
from pvefleet.maintenance.undrain_node import Undrain
from pvefleet.maintenance.update_nodes import Update
from pvefleet.membership.create import CreateCluster
from pvefleet.membership.join import JoinCluster
from pvefleet.membership.qdevice import RemoveQdevice, SetUpQdevice
from pvefleet.membership.remove import RemoveNode
from pvefleet.membership.reset import ResetNode
from pvefleet.migration.ha_migrate import MigrateGuest, RelocateGuest
from pvefleet.migration.migrate_and_failback import Failback, Migrate, Switchover
from pvefleet.recovery.database.repair import RepairDatabase
from pvefleet.recovery.node_restore.procedure import RestoreNode
from pvefleet.replication.apply import ApplyJobs
from pvefleet.replication.create import CreateJob
from pvefleet.replication.declared_jobs import Declaration
from pvefleet.replication.delete import DeleteJob
from pvefleet.replication.run import RunJob
from pvefleet.replication.update import DisableJob, EnableJob, UpdateJob
from pvefleet.snapshots.apply import ApplySnapshots
from pvefleet.snapshots.create import CreateSnapshots
from pvefleet.snapshots.delete_and_prune import DeleteSnapshots, PruneSnapshots
from pvefleet.snapshots.delete_checks import Series
from pvefleet.snapshots.retention import Keep
from pvefleet.snapshots.rollback import RollbackGuest
from pvefleet.snapshots.unlock import UnlockGuest
from tests.released import clusters
from tests.support import power_stage, restore_stage, trial_stage
from tests.support.certificate_stage import make_certificate_stage as certified
from tests.support.conf_stage import make_conf_stage as cut
from tests.support.database_stage import REPAIR_ID
from tests.support.database_stage import make_database_stage as with_damaged_database
from tests.support.drain_stage import make_drain_stage as inhabited
from tests.support.failover_stage import make_failback_stage
from tests.support.in_memory.node import NOW
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.state.certificates import fingerprint
from tests.support.in_memory.state.qdevice import QNETD_HOST
from tests.support.node_restore_stage import stage_with_held_guest
from tests.support.restore_stage import make_restore
from tests.support.scenarios import corosync_change_links as linking
from tests.support.scenarios.corosync_refresh_node import stage_with_outdated_node as asleep
from tests.support.scenarios.disarmed_ha import stage_with_armed_ha as with_ha
from tests.support.scenarios.disarmed_ha import stage_with_disarmed_ha
from tests.support.scenarios.drain_move_guest import make_ha_migration_stage as managed
from tests.support.scenarios.ha_recover import stage_with_ha_error
from tests.support.scenarios.joining_create import stage_with_standalone_nodes as apart
from tests.support.scenarios.joining_reset_node import make_reset_stage as removed
from tests.support.site_stage import make_site_stage, site_after_power_on
from tests.support.update_stage import make_update_stage as with_upgrades


@dataclass(frozen=True)
class Change:
    """The scenario for one procedure.

    Attributes:
        procedure: the procedure with its options.
        stage: builds the in-memory cluster in a directory.
        at: the prefix of the ID of the step that has started to act when the process is killed.
        typed: the secret that the operator enters for one of the procedure's commands.
    """

    procedure: Any
    stage: Callable[[Path], Stage]
    at: str
    typed: str = ""


CHAIN, KEY = clusters.certificate()
_EAB = "key-id\nswordfish\n"
_CERTIFICATE = SetCertificate(
    node="pve02", chain=CHAIN, fingerprint=fingerprint(CHAIN), about="pve02.example.com", key="own.key"
)
_LINK, _NEW = {"link": 1, "asked": linking.successful_address_probe()}, linking.NEW_ADDRESSES
_FOUNDER = Candidate("pve01", ((0, "10.77.0.1"), (1, "10.78.0.1")))
_NEWCOMER = Candidate("pve03", ((0, "10.77.0.3"), (1, "10.78.0.3")))
_OFF = (("pve02", "its cord is pulled"), ("pve03", "its cord is pulled"))
_JOBS = (Declaration("@all", ("pve01", "pve02"), JobSettings("*/5"), comments=False),)
_OLDEST, _NEXT = "auto-daily-20261118-030000", "auto-daily-20261121-032104"
_PRUNE = PruneSnapshots(guests="@all", series=Series("daily"), keep=Keep(last=2), now=int(NOW))
_APPLY = ApplySnapshots(CreateSnapshots("@all", _NEXT), replace(_PRUNE, coming=_NEXT))

_TABLE = (
    Change(
        OrderCertificate(node="pve01", account="staging", domains={"pve01.lab": "standalone"}),
        clusters.ordering,
        "order/",
    ),
    Change(AddAcmePlugin(plugin="new", api="cf", data="cf.env"), certified, "plugin/", typed="CF_Token=made-up\n"),
    Change(
        RegisterAcmeAccount(account="new", contact="a@lab", directory=STAGING, eab="eab"),
        certified,
        "register/",
        typed=_EAB,
    ),
    Change(_CERTIFICATE, certified, "set/", typed=KEY),
    Change(DeleteCertificate("pve02"), clusters.with_own_certificate, "delete/"),
    Change(RenewCertificates(), certified, "renew/pve02"),
    Change(AddLink(**_LINK, addresses=_NEW), clusters.one_link, "write/"),
    Change(RemoveLink(**_LINK), clusters.two_links, "write/"),
    Change(ChangeLink(**_LINK, addresses=_NEW), clusters.two_links, "write/"),
    Change(TestLink(1, "pve02"), cut, "drop/"),
    Change(SetTotem(("token=5000",)), clusters.two_links, "write/"),
    Change(RestartCorosync(), clusters.members, "restart/pve02"),
    Change(RefreshNode("pve03"), asleep, "start/"),
    Change(CreateCluster(_FOUNDER), apart, "create/"),
    Change(JoinCluster((_NEWCOMER,), login="ssh-ed25519 AAAAours me@here"), clusters.joining, "join/"),
    Change(RemoveNode(("pve04",), provable=True), clusters.leaving, "delnode/"),
    Change(ResetNode("pve03"), removed, "separate/"),
    Change(RepairDatabase("pve02", REPAIR_ID), with_damaged_database, "replace/"),
    Change(RestoreNode("pve02"), stage_with_held_guest, "release/"),
    Change(SetUpQdevice(QNETD_HOST), clusters.without_device, "qdevice/setup"),
    Change(RemoveQdevice(QNETD_HOST), clusters.with_device, "qdevice/remove"),
    Change(SetExpectedVotes(1, _OFF), clusters.one_left, "expect/"),
    Change(RestoreExpectedVotes(), clusters.votes_forced, "restore-expected"),
    Change(Failover(FailoverOptions("pve02"), _OFF[:1]), clusters.dead, "take"),
    Change(Failback("pve02", "101"), make_failback_stage, "move/"),
    Change(Migrate("pve01", "101"), make_failback_stage, "move/"),
    Change(Switchover("pve02", "101"), make_failback_stage, "move/"),
    Change(StartGuests("100,102"), power_stage.stage_with_stopped_guests, "start/"),
    Change(ShutDownGuests("100,102"), power_stage.make_power_stage, "shutdown/"),
    Change(StopGuests("100,102"), power_stage.make_power_stage, "stop/"),
    Change(RebootGuests("100,102"), power_stage.make_power_stage, "reboot/"),
    Change(ResumeGuests("100"), power_stage.stage_with_paused_vm, "resume/"),
    Change(make_restore(restore_stage.damaged_world(), "100,101"), restore_stage.make_restore_stage, "aside/"),
    Change(trial_stage.make_restore_test(trial_stage.backed_up_world(), "100"), trial_stage.make_trial_stage, "test/"),
    Change(Salvage("pve02"), make_failback_stage, "aside/"),
    Change(Drain("pve02"), inhabited, "move/"),
    Change(Undrain("pve02", ((110, "pve01"),)), inhabited, "move/"),
    Change(Reboot(("pve02",)), inhabited, "reboot/"),
    Change(Update(("pve02",)), with_upgrades, "upgrade/"),
    Change(Shutdown("pve02"), inhabited, "off/"),
    Change(ShutdownCluster(nodes=("pve01", "pve02", "pve03")), make_site_stage, "down/2"),
    Change(StartCluster(), site_after_power_on, "up/"),
    Change(MigrateGuest("100", "pve03"), managed, "migrate/"),
    Change(RelocateGuest("100", "pve03"), managed, "relocate/"),
    Change(RecoverGuest("100", "keep"), stage_with_ha_error, "recover/back"),
    Change(ApplyJobs(_JOBS), clusters.replicated, "update/"),
    Change(CreateJob(100, "pve03", JobSettings("*/15", 10.0, "second copy")), clusters.replicated, "create/"),
    Change(UpdateJob("100-0", rate=50.0), clusters.replicated, "update/"),
    Change(DisableJob("100-0"), clusters.replicated, "disable/"),
    Change(EnableJob("101-0"), clusters.replicated, "enable/"),
    Change(DeleteJob("100-0"), clusters.replicated, "delete/"),
    Change(RunJob("100-0"), clusters.replicated, "run/"),
    Change(CreateSnapshots("@all", "before"), clusters.snapshots, "create/101"),
    Change(DeleteSnapshots(guests="@all", snapshot=_OLDEST), clusters.snapshots, "delete/101"),
    Change(_PRUNE, clusters.snapshots, "delete/101"),
    Change(_APPLY, clusters.snapshots, "create/101"),
    Change(RollbackGuest("100", _OLDEST, int(NOW)), clusters.snapshots, "rollback/"),
    Change(UnlockGuest("100"), clusters.locked, "unlock/"),
    Change(RemoveLock("100"), clusters.locked, "unlock/"),
    Change(DisarmHa(), with_ha, "ha/disarm"),
    Change(ArmHa(), stage_with_disarmed_ha, "ha/arm"),
    Change(AddGuests("102", "started", (("max_restart", "3"),)), clusters.under_ha, "ha.add"),
    Change(SetGuests("101", options=(("comment", "the shop"),)), clusters.under_ha, "ha.set"),
    Change(DisableGuests("101"), clusters.under_ha, "ha.disable"),
    Change(EnableGuests("100"), clusters.under_ha, "ha.enable"),
    Change(RemoveGuests("101"), clusters.under_ha, "ha.remove"),
    Change(AddRule("apart", RuleRequest("100,101", affinity="negative")), clusters.under_ha, "rule/apart"),
    Change(SetRule("web", RuleRequest(prefer=(("pve02",), ("pve03", "pve01")))), clusters.under_ha, "rule/web"),
    Change(RemoveRule("web"), clusters.under_ha, "rule/web"),
    Change(AddGroup("shop", RuleRequest("101", prefer=(("pve03",),), strict=True)), clusters.with_groups, "group/shop"),
    Change(SetGroup("web", RuleRequest(add_guests="101", failback=False)), clusters.with_groups, "group/web"),
    Change(RemoveGroup("web"), clusters.with_groups, "group/web"),
)
CHANGES = {change.procedure.name: change for change in _TABLE}
