"""Models and checks that several features share: membership, quorum, votes, links, timers and Ceph health.

The ``cluster.*`` commands are in the feature packages, such as ``status``, ``membership`` and ``corosync``.
"""
