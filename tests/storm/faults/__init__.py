"""All kinds of faults, by name."""

from faults.bandwidth import SlowLink
from faults.copies import Copies, RecoveredCopies
from faults.data import DamagedData, LostData, OldData
from faults.disk import FailingDisk, FullDisk, HungDisk, LargeWrites, SlowDisk
from faults.fault import Fault
from faults.majority import CorrectedPeers, LostMajority
from faults.members import Expel, Joins, Rotate
from faults.membership import Move, Replace, Shrink
from faults.messages import DoubledMessages
from faults.network import Loss, Partition, PowerCut
from faults.process import BlockedLog, ClockJump, Kill, Pause, Reload, Upgrade
from faults.restore import InterruptedRestore, WholeRestore
from faults.rollout import Rollout
from faults.rpc import BlockedRpc
from faults.strays import BlankFounder, PastImage, StalePeers
from faults.targets import HangingTargets, SilentZone

_ALL: list[type[Fault]] = [
    *(Joins, Rotate, Expel),
    *(Kill, Pause, Upgrade, Reload, BlockedLog, ClockJump),
    *(Partition, Loss, PowerCut, DoubledMessages),
    *(SlowDisk, HungDisk, FailingDisk, FullDisk, LargeWrites),
    *(LostData, DamagedData, OldData),
    *(WholeRestore, InterruptedRestore, LostMajority),
    *(Shrink, Replace, Move, SlowLink),
    *(PastImage, BlankFounder, StalePeers, CorrectedPeers, Copies, RecoveredCopies),
    *(BlockedRpc, HangingTargets, SilentZone, Rollout),
]
FAULTS = {fault.name: fault for fault in _ALL}
BY_HAND = [fault.name for fault in _ALL if not fault.needs_managed]
# These replace a host's identity, or need `bootstrap_expect`.
_NOT_MANAGED = (Upgrade, LostData, DamagedData, Shrink, Replace, Move, PastImage, BlankFounder, Copies, RecoveredCopies)
MANAGED = [fault.name for fault in _ALL if fault not in _NOT_MANAGED]
