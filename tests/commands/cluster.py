"""The test records of the ``cluster`` commands."""

from __future__ import annotations

from pvefleet.features.certificates.acme import AddAcmePlugin, OrderCertificate, RegisterAcmeAccount
from pvefleet.features.certificates.custom_certificate import DeleteCertificate, SetCertificate
from pvefleet.features.certificates.renew_certificates import RenewCertificates
from pvefleet.features.certificates.sources.acme import STAGING
from pvefleet.features.cluster_power.shutdown_cluster import ShutdownCluster
from pvefleet.features.cluster_power.start_cluster import StartCluster
from pvefleet.features.corosync.change_links import AddLink, ChangeLink, RemoveLink
from pvefleet.features.corosync.expected_votes.procedure import RestoreExpectedVotes, SetExpectedVotes
from pvefleet.features.corosync.refresh_node import RefreshNode
from pvefleet.features.corosync.restart_corosync import RestartCorosync
from pvefleet.features.corosync.set_totem import SetTotem
from pvefleet.features.corosync.test_link import TestLink
from pvefleet.features.membership.create import CreateCluster
from pvefleet.features.membership.join import JoinCluster
from pvefleet.features.membership.preflight_records import Candidate
from pvefleet.features.membership.qdevice import RemoveQdevice, SetUpQdevice
from pvefleet.features.membership.remove import RemoveNode
from pvefleet.features.membership.reset import ResetNode
from tests.commands.record import ALONE, Change, Command, Coverage, Verifies, everywhere, in_clusters
from tests.released import clusters
from tests.support.certificate_stage import make_certificate_stage as certified
from tests.support.conf_stage import make_conf_stage as cut
from tests.support.in_memory.state.certificates import fingerprint
from tests.support.in_memory.state.qdevice import QNETD_HOST
from tests.support.scenarios import corosync_change_links as linking
from tests.support.scenarios import joining_remove_with_guests as remove_with_guests
from tests.support.scenarios.corosync_refresh_node import stage_with_outdated_node as asleep
from tests.support.scenarios.joining_create import stage_with_standalone_nodes as apart
from tests.support.scenarios.joining_reset_node import make_reset_stage as removed
from tests.support.site_stage import make_site_stage, site_after_power_on

CHAIN, KEY = clusters.certificate()
_EAB = "key-id\nswordfish\n"
_CERTIFICATE = SetCertificate(
    node="pve02", chain=CHAIN, fingerprint=fingerprint(CHAIN), about="pve02.example.com", key="own.key"
)
_LINK, _NEW = {"link": 1, "asked": linking.successful_address_probe()}, linking.NEW_ADDRESSES
_FOUNDER = Candidate("pve01", ((0, "10.77.0.1"), (1, "10.78.0.1")))
_NEWCOMER = Candidate("pve03", ((0, "10.77.0.3"), (1, "10.78.0.3")))
_OFF = (("pve02", "its cord is pulled"), ("pve03", "its cord is pulled"))
ARMED = dict.fromkeys(("nfs", "ceph"), "the HA watchdog on pve01 is armed")
STANDALONE = {"standalone": "standalone host"}
CERTIFICATES_ONLY = "certificates only"
COROSYNC_ONLY = "corosync and membership only"

COMMANDS = (
    Command(
        "cluster.acme-order",
        bare_exit=2,
        profiles={"cluster.acme-order pve01": everywhere("no ACME domain is configured")},
        changes=(
            Change(
                OrderCertificate(node="pve01", account="staging", domains={"pve01.lab": "standalone"}),
                clusters.ordering,
                "order/",
                guests=CERTIFICATES_ONLY,
            ),
        ),
    ),
    Command(
        "cluster.acme-plugin",
        bare_exit=1,
        profiles={"cluster.acme-plugin dns --api cf --data FOLDER/plugin.env --plan": {}},
        needs_lab=True,
        changes=(
            Change(
                AddAcmePlugin(plugin="new", api="cf", data="cf.env"),
                certified,
                "plugin/",
                typed="CF_Token=made-up\n",
                guests=CERTIFICATES_ONLY,
            ),
        ),
    ),
    Command(
        "cluster.acme-register",
        bare_exit=1,
        profiles={"cluster.acme-register admin@example.com": {}},
        changes=(
            Change(
                RegisterAcmeAccount(account="new", contact="a@lab", directory=STAGING, eab="eab"),
                certified,
                "register/",
                typed=_EAB,
                guests=CERTIFICATES_ONLY,
            ),
        ),
    ),
    Command("cluster.acme-status", bare_exit=11, profiles=Coverage.REPORT),
    Command(
        "cluster.add-link",
        bare_exit=2,
        profiles={"cluster.add-link --link 2 ADDRESSES --plan": STANDALONE},
        needs_lab=True,
        changes=(Change(AddLink(**_LINK, addresses=_NEW), clusters.one_link, "write/", guests=COROSYNC_ONLY),),
    ),
    Command("cluster.backup", bare_exit=11, profiles={"cluster.backup --to FOLDER/backups": {}}, needs_lab=True),
    Command(
        "cluster.cert-delete",
        bare_exit=2,
        profiles={"cluster.cert-delete pve01": {}},
        changes=(
            Change(DeleteCertificate("pve02"), clusters.with_own_certificate, "delete/", guests=CERTIFICATES_ONLY),
        ),
    ),
    Command(
        "cluster.cert-set",
        bare_exit=2,
        profiles={"cluster.cert-set pve01 --cert FOLDER/pve01.pem --key FOLDER/pve01.key --plan": {}},
        needs_lab=True,
        changes=(Change(_CERTIFICATE, certified, "set/", typed=KEY, guests=CERTIFICATES_ONLY),),
    ),
    Command("cluster.certs", bare_exit=11, profiles=Coverage.REPORT),
    Command(
        "cluster.change-link",
        bare_exit=2,
        profiles={"cluster.change-link --link 1 ADDRESSES --plan": STANDALONE},
        needs_lab=True,
        changes=(Change(ChangeLink(**_LINK, addresses=_NEW), clusters.two_links, "write/", guests=COROSYNC_ONLY),),
    ),
    Command("cluster.changes", bare_exit=11, profiles=Coverage.REPORT),
    Command("cluster.check", bare_exit=11, profiles=Coverage.REPORT),
    Command("cluster.compare", bare_exit=11, profiles=Coverage.REPORT),
    Command("cluster.corosync", bare_exit=11, profiles={"cluster.corosync": {}}, needs_lab=True),
    Command(
        "cluster.create",
        bare_exit=1,
        profiles={"cluster.create lab pve01": in_clusters("a cluster named lab already exists")},
        changes=(Change(CreateCluster(_FOUNDER), apart, "create/", guests=COROSYNC_ONLY),),
    ),
    Command("cluster.discover", bare_exit=1, profiles=Coverage.OWN_TEST),
    Command("cluster.exec", bare_exit=2, profiles={"cluster.exec pve01 --command true": {}}, needs_lab=True),
    Command(
        "cluster.expected",
        bare_exit=2,
        profiles={"cluster.expected 1": ALONE | in_clusters("all nodes are online")},
        changes=(
            Change(SetExpectedVotes(1, _OFF), clusters.one_left, "expect/", guests=COROSYNC_ONLY),
            Change(RestoreExpectedVotes(), clusters.votes_forced, "restore-expected", guests=COROSYNC_ONLY),
        ),
    ),
    Command(
        "cluster.join",
        bare_exit=2,
        profiles={"cluster.join LAST --plan": {"standalone": "cluster lab does not exist yet"}},
        needs_lab=True,
        changes=(
            Change(
                JoinCluster((_NEWCOMER,), login="ssh-ed25519 AAAAours me@here"),
                clusters.joining,
                "join/",
                guests=COROSYNC_ONLY,
                native_calls=("pvecm add",),
            ),
        ),
    ),
    Command("cluster.links", bare_exit=11, profiles=Coverage.REPORT),
    Command("cluster.list", bare_exit=11, profiles=Coverage.REPORT),
    Command("cluster.logs", bare_exit=11, profiles={"cluster.logs --lines 5": {}}, needs_lab=True),
    Command("cluster.nodes", bare_exit=11, profiles=Coverage.REPORT),
    Command("cluster.preflight", bare_exit=11, profiles={"cluster.preflight LAST": {}}, needs_lab=True),
    Command(
        "cluster.qdevice-remove",
        bare_exit=3,
        profiles={"cluster.qdevice-remove --plan": {"standalone": "no node of lab is a cluster member"}},
        needs_lab=True,
        changes=(Change(RemoveQdevice(QNETD_HOST), clusters.with_device, "qdevice/remove", guests=COROSYNC_ONLY),),
    ),
    Command(
        "cluster.qdevice-setup",
        bare_exit=1,
        profiles={
            "cluster.qdevice-setup QNETD --plan": STANDALONE
            | dict.fromkeys(("nfs", "ceph"), "has an odd number of nodes")
        },
        needs_lab=True,
        changes=(Change(SetUpQdevice(QNETD_HOST), clusters.without_device, "qdevice/setup", guests=COROSYNC_ONLY),),
    ),
    Command("cluster.qdevice-status", bare_exit=11, profiles={"cluster.qdevice-status": {}}, needs_lab=True),
    Command(
        "cluster.refresh-node",
        bare_exit=2,
        profiles={"cluster.refresh-node pve01": ALONE},
        changes=(Change(RefreshNode("pve03"), asleep, "start/", guests=COROSYNC_ONLY),),
    ),
    Command(
        "cluster.remove",
        bare_exit=2,
        profiles={"cluster.remove pve01 --drain": ALONE | in_clusters("no BMC is configured")},
        changes=(
            Change(
                RemoveNode(("pve04",), provable=True),
                clusters.leaving,
                "delnode/",
                guests=Verifies(
                    100,
                    procedure=remove_with_guests.DRAIN_AND_REMOVE,
                    stage=remove_with_guests.make_drain_and_remove_stage,
                ),
            ),
        ),
    ),
    Command(
        "cluster.remove-link",
        bare_exit=2,
        profiles={"cluster.remove-link --link 1 --plan": STANDALONE},
        needs_lab=True,
        changes=(Change(RemoveLink(**_LINK), clusters.two_links, "write/", guests=COROSYNC_ONLY),),
    ),
    Command(
        "cluster.renew-certs",
        bare_exit=3,
        profiles={"cluster.renew-certs": {}},
        changes=(Change(RenewCertificates(), certified, "renew/pve02", guests=CERTIFICATES_ONLY),),
    ),
    Command(
        "cluster.reset",
        bare_exit=2,
        profiles={"cluster.reset pve01": {"standalone": "already standalone"} | in_clusters("still a member")},
        changes=(Change(ResetNode("pve03"), removed, "separate/", guests=COROSYNC_ONLY),),
    ),
    Command(
        "cluster.restart-corosync",
        bare_exit=3,
        profiles={"cluster.restart-corosync": ALONE | ARMED},
        changes=(Change(RestartCorosync(), clusters.members, "restart/pve02", guests=COROSYNC_ONLY),),
    ),
    Command(
        "cluster.set-totem",
        bare_exit=3,
        profiles={"cluster.set-totem --set token=5000": ALONE},
        changes=(Change(SetTotem(("token=5000",)), clusters.two_links, "write/", guests=COROSYNC_ONLY),),
    ),
    Command(
        "cluster.shutdown",
        bare_exit=3,
        profiles={"cluster.shutdown": {}, "cluster.shutdown --emergency --deadline 300": {}},
        changes=(
            Change(
                ShutdownCluster(nodes=("pve01", "pve02", "pve03")),
                make_site_stage,
                "down/2",
                guests=Verifies(100),
                native_calls=("qm shutdown 100", "pct shutdown 102"),
            ),
        ),
    ),
    Command(
        "cluster.start",
        bare_exit=3,
        profiles={"cluster.start --plan": {}},
        changes=(
            Change(StartCluster(), site_after_power_on, "up/", guests=Verifies(104), native_calls=("qm start 104",)),
        ),
    ),
    Command("cluster.status", bare_exit=11, profiles=Coverage.REPORT),
    Command(
        "cluster.test-link",
        bare_exit=2,
        profiles={"cluster.test-link pve01 --link 0": ALONE | ARMED},
        changes=(Change(TestLink(1, "pve02"), cut, "drop/", guests=COROSYNC_ONLY),),
    ),
    Command("cluster.trust", bare_exit=11, profiles={"cluster.trust pve01": {}}, needs_lab=True),
    Command(
        "cluster.wizard",
        bare_exit=2,
        profiles={"cluster.wizard --answers FOLDER/cluster.toml --plan": {}},
        needs_lab=True,
    ),
)
