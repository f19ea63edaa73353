"""Commands and entries as bytes."""

import msgpack
import pytest

from quorate.base.errors import StorageDamaged, UnsupportedVersion, WireError
from quorate.base.values.new_task import (
    Backoff,
    Extras,
    Idempotency,
    NewTask,
    Notify,
    Policy,
    TaskSpec,
    TypeOptions,
    Unique,
    UniqueAmong,
)
from quorate.base.values.timing import Timing
from quorate.cluster import codec
from quorate.cluster.replication.log_reader import describe
from quorate.cluster.state_machine.archive.blocks import PackedBlock
from quorate.cluster.state_machine.archive.commands import WithRows
from quorate.cluster.state_machine.archive.records import ArchiveSettings, Found
from quorate.cluster.state_machine.archiving.awaited import EndAwaited
from quorate.cluster.state_machine.archiving.lost_blocks import DropBlocks
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.archiving.removals import (
    BlockChange,
    RemoveArchived,
    RestoreRows,
)
from quorate.cluster.state_machine.archiving.repairs import RebuildPage
from quorate.cluster.state_machine.audit.recording import (
    Announce,
    Audited,
    AuditedSubmission,
    SetAuditRetention,
)
from quorate.cluster.state_machine.commands import (
    NoteChange,
    RaiseVersion,
    SetCalendar,
    Signed,
    Tick,
)
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.erasing.erasures import EraseTenant, FinishErasure
from quorate.cluster.state_machine.flow_control.commands import (
    DeleteLimit,
    ResumeLimit,
    SetLimit,
    SetQueue,
)
from quorate.cluster.state_machine.former_rules.former_error_filter import FormerErrorFilter
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.maintenance.refused_types import AcceptType, RefuseType
from quorate.cluster.state_machine.messages.sending import Send
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.archived_tasks import ActOnFound
from quorate.cluster.state_machine.operations.commands import (
    ActOnTasks,
    CancelOperation,
    PurgeQueue,
    RetryDead,
)
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.operations.text_matches import ReportMatches
from quorate.cluster.state_machine.output.commands import Emit, KeepLogs
from quorate.cluster.state_machine.owners.declared_types import DeclareTypes
from quorate.cluster.state_machine.owners.disowning import Disown, Kind
from quorate.cluster.state_machine.owners.in_force import Declare, ReportUnapplied
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings, Rate
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.resubmitting.commands import (
    DiscardedStep,
    Resubmit,
    SavedRun,
    SavedStep,
)
from quorate.cluster.state_machine.resubmitting.keys import CopyKeys, SavedKey
from quorate.cluster.state_machine.schedules.commands import (
    DeleteSchedule,
    PauseSchedule,
    Plan,
    PlanSchedules,
    PutSchedule,
    ResumeSchedule,
    RunSchedule,
)
from quorate.cluster.state_machine.schedules.records import CatchUp, Definition, Overlap
from quorate.cluster.state_machine.scheduling.commands import (
    BeginTerm,
    Drain,
    Heartbeat,
    Leave,
    Offer,
    PauseQueue,
    Register,
    ResumeNode,
    ResumeQueue,
    SetTypeOptions,
    SuspendNode,
)
from quorate.cluster.state_machine.store.commands import ClearBucket, DeleteKey, PutKey
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    Complete,
    CompleteBatch,
    DeleteTask,
    Fail,
    Release,
    RemoveDead,
    Report,
    Retry,
    RunNow,
    SetKeyRetention,
    Submit,
    SubmitEach,
    Wake,
)
from quorate.cluster.state_machine.tasks.required_encryption import SetEncryptionRule
from quorate.cluster.state_machine.uploads.changes import AddChunk, DropUpload
from quorate.cluster.state_machine.workflows.commands import (
    AddSteps,
    NewAttempt,
    NewStep,
    Restart,
    Signal,
    Suspend,
)
from quorate.cluster.state_machine.workflows.kept_children import ReleaseChildren
from quorate.cluster.state_machine.workflows.orphans import DeleteOrphans
from tests.cluster.rendering import rendered

SPEC = TaskSpec(
    "resize",
    "application/json",
    "images",
    9,
    Policy(2, Backoff(1, 2, 3, 4), 7, 8, 9),
    ("gpu", "ssd"),
    "theirs",
)
TASK = NewTask(
    "0190", b"\x00\xff", SPEC, 5, 6, Extras((("k", "v"),), "00-1", "me"), Idempotency("i", b"d")
)
KEYED = NewTask(
    *("0190", b"p"),
    TaskSpec("t", "json", tenant="a", limits=(("l", 2),), holds_key=True),
    extras=Extras(key="k", unique=Unique(b"d", UniqueAmong.RECENT, 5)),
)
PAY = TypeOptions("t", "q", 9, 2, Backoff(1, 2, 3, 4), 7, 8, 9, ("gpu",), (("k", "v"),))
WANTED = TaskFilter(TaskStatus.FAILED, "q", "t", "w", 1, 2, 3, 4, (("k", "v"),), "text")

NIGHTLY = Definition(
    Timing(("0 2 * * *",), None, "Europe/Berlin", 1, 2),
    b"p",
    TaskSpec("t", "json", schedule="nightly"),
    Extras((("k", "v"),)),
    Overlap.QUEUE,
    CatchUp.ALL,
    3,
)

# The bytes of every command. Logs contain these bytes, so every later version must read them.
WRITTEN = {
    SuspendNode("n1"): "9214a26e31",
    ResumeNode("n1"): "9215a26e31",
    RaiseVersion(2): "921602",
    WithRows(Tick(), (Found("a", 2, ((1, 0, b"r"),)),)): "933a910c9193a1610291930100c40172",
    ActOnFound("o", 1, None, (("a", 2),)): "953ba16f01c09192a16102",
    ActOnTasks("o", OperationKind.RESUME, TaskFilter(), from_start=True): (
        "dc001319a16fa6726573756d659ac0c0c0c0c0c0c0c090c0a764656661756c74c0c2c0c0c20000c0c0c29090c2"
        "c3"
    ),
    Retry("a", from_start=True): "9f0ba161a764656661756c74c0c290c2c2c0c2909090c0c3",
    ActOnFound("o", 1, None, (("a", 2),), (2,)): "963ba16f01c09192a161029102",
    ActOnTasks("o", OperationKind.RESUME, TaskFilter(), takes_overtaken=True): (
        "dc001219a16fa6726573756d659ac0c0c0c0c0c0c0c090c0a764656661756c74c0c2c0c0c20000c0c0c29090c3"
    ),
    RemoveArchived(
        (BlockChange(1, 2, (), 3, PackedBlock(b"c", b"m", (("q", 4),))),), None
    ): "933791950102900393c40163c4016d9192a17104c0",
    EndAwaited(): "9138",
    ReleaseChildren(): "913d",
    DeleteOrphans((("a", 1, 2),), ("b",)): "934d9193a161010291a162",
    BeginMaintenance("r"): "9241a172",
    EndMaintenance(): "9142",
    Audited(Announce(), "a", "b", (("t", "{}"),)): "95479149a161a1629192a174a27b7d",
    AuditedSubmission(Announce(), "a", None, ()): "95489149a161c090",
    Announce(): "9149",
    SetAuditRetention(7): "924a07",
    RefuseType("t", "r"): "9343a174a172",
    AcceptType("t"): "9244a174",
    Declare(
        (("m", (("limit l", "d"),)),), "w", ("m",)
    ): "94549192a16d9192a76c696d6974206ca164a17791a16d",
    ReportUnapplied("w", "t"): "9355a177a174",
    DeclareTypes("a", ("t",), prunes=True): "9453a16191a174c3",
    SetEncryptionRule("t", "p", ("p.a",)): "944ea174a17091a3702e61",
    Send((NewTask("i", b"", TaskSpec("t", "j")),), "n", b"p", "json", ("q",)): (
        "964f9197a169c400c42d97a174a16aa764656661756c7404950494cd1388cd07d0ce0036ee8064c0"
        "c0ce05265c0090a764656661756c7400c0c0c0a16ec40170a46a736f6e91a171"
    ),
    Complete(
        "t", 1, b"r", "j", read=(("n", 2),)
    ): "9806a17401c40172a16aa764656661756c74c09192a16e02",
    CancelOperation("o"): "9345a16fa764656661756c74",
    EraseTenant("o", "t"): "934ba16fa174",
    FinishErasure("o"): "924ca16f",
    RestoreRows(): "913e",
    DropBlocks("o", (1,)): "933fa16f9101",
    RebuildPage(1, 2, 3, 4, 5, 6, b"p"): "9840010203040506c40170",
    SetArchive(ArchiveSettings(1, 2, 3, 4, 5)): "9239950102030405",
    SetCalendar(-100): "9217d09c",
    Submit((TASK,)): "92019197a430313930c40200ffc43b97a6726573697a65b06170706c69636174696f6e"
    "2f6a736f6ea6696d61676573099502940102030407080992a3677075a3737364a674686569727305069391"
    "92a16ba176a430302d31a26d6592a169c40164",
    Register("w", "me", ("q",), ("t",), ("gpu",), 4, "n1"): "9902a177a26d6591a17191a17491a36770750"
    "4a26e31a764656661756c74",
    Offer("w", 1, 4, is_standing=True): "9603a1770104c3a764656661756c74",
    Heartbeat("w", (1, 2), "n1"): "9504a177920102a26e31a764656661756c74",
    Leave("w"): "9305a177a764656661756c74",
    Complete("a", 1, b"r"): "9606a16101c40172b86170706c69636174696f6e2f6f637465742d73747265616da764"
    "656661756c74",
    Fail("a", 1, "broken", retry=False): "9607a16101a662726f6b656ec2a764656661756c74",
    Release("a", 1): "9408a16101a764656661756c74",
    Report("a", 1, b"p"): "9609a16101c40170b86170706c69636174696f6e2f6f637465742d73747265616da764"
    "656661756c74",
    Cancel("a"): "930aa161a764656661756c74",
    RunNow("a"): "9352a161a764656661756c74",
    Wake("a"): "9346a161a764656661756c74",
    Retry("a"): "930ba161a764656661756c74",
    Tick(): "910c",
    BeginTerm("n1", 1, 2, 3): "950da26e31010203",
    Drain("w"): "930ea177a764656661756c74",
    Drain("w", is_stopping=True): "940ea177a764656661756c74c3",
    PauseQueue("q"): "930fa171a764656661756c74",
    ResumeQueue("q"): "9310a171a764656661756c74",
    PurgeQueue("o", "q"): "9411a16fa171a764656661756c74",
    RetryDead("o", "q", "t"): "9512a16fa171a174a764656661756c74",
    RemoveDead("a"): "9313a161a764656661756c74",
    SetTypeOptions(
        ("t",), (PAY,)
    ): "941891a174919ba174a1710902940102030407080991a36770759192a16ba176c0a764656661756c74",
    SetQueue(
        "q", QueueSettings(1, Rate(2, 3), 4, 5, 6, Rate(7, 8, 9), (("a", 1),))
    ): "9420a171970193020301040506930708099192a16101a764656661756c74",
    SetLimit(
        "l", LimitSettings(1, Rate(2, 3), per_tenant=True)
    ): "9421a16c930193020301c3a764656661756c74",
    SetLimit(
        "l", LimitSettings(1), owners=("m",), only_if_missing=True
    ): "9621a16c9301c0c2a764656661756c7491a16dc3",
    SetLimit(
        "l", LimitSettings(1), kept=("rate",)
    ): "9721a16c9301c0c2a764656661756c7490c291a472617465",
    SetQueue(
        "q", QueueSettings(1), kept=("rate",)
    ): "9620a1719701c0c001c0c090a764656661756c749091a472617465",
    Disown(Kind.LIMIT, "l", ("m",)): "952ba56c696d6974a16c91a16da764656661756c74",
    ResumeLimit("l", "t"): "9428a16ca174a764656661756c74",
    DeleteLimit("l"): "9322a16ca764656661756c74",
    Submit(
        (KEYED,)
    ): "92019197a430313930c40170c43d9fa174a46a736f6ea764656661756c7404950494cd1388cd07d0ce00"
    "36ee8064c0c0ce05265c0090a764656661756c7400c090c0c0a1619192a16c02c300c09590c0c0a16b94"
    "c40164a6726563656e7405c3c0",
    ActOnTasks(
        "o", OperationKind.RETRY, WANTED
    ): "9519a16fa572657472799aa66661696c6564a171a174a177010203049192"
    "a16ba176a474657874a764656661756c74",
    ActOnTasks(
        "o", OperationKind.RETRY, WANTED._replace(error=FormerErrorFilter("…"))
    ): "9519a16fa572657472799ba66661696c6564a171a174a177010203049192"
    "a16ba176a474657874a3e280a6a764656661756c74",
    ActOnTasks(
        "o", OperationKind.RETRY, WANTED._replace(code_version="v1")
    ): "9519a16fa572657472799ca66661696c6564a171a174a177010203049192"
    "a16ba176a474657874c0a27631a764656661756c74",
    Register(
        "w", "me", ("q",), (), (), 4, "n1", code_version="v1"
    ): "9a02a177a26d6591a171909004a26e31a764656661756c74a27631",
    PutSchedule(
        "nightly", NIGHTLY
    ): "941aa76e696768746c79979591a9302032202a202a202ac0ad4575726f70652f4265726c696e0102c401"
    "709fa174a46a736f6ea764656661756c7404950494cd1388cd07d0ce0036ee8064c0c0ce05265c0090a7"
    "64656661756c7400c090c0a76e696768746c79c090c2939192a16ba176c0c0a57175657565a3616c6c03"
    "a764656661756c74",
    DeleteSchedule("s"): "931ba173a764656661756c74",
    PauseSchedule("s", "why"): "941ca173a3776879a764656661756c74",
    ResumeSchedule("s"): "931da173a764656661756c74",
    RunSchedule("s", "a"): "941ea173a161a764656661756c74",
    PlanSchedules(
        (Plan("default", "s", 1, 2, (3, 4), False, 5, 2),)
    ): "921f9198a764656661756c74a1730102920304c20502",
    Signed(Cancel("a"), "ann"): "9323930aa161a764656661756c74a3616e6e",
    CompleteBatch((("a", 1, b"r"),), "j"): "94259193a16101c40172a16aa764656661756c74",
    SubmitEach(()): "922690",
    Submit((), ("a*",)): "93019091a2612a",
    SubmitEach((), ("a*",)): "93269091a2612a",
    SetKeyRetention(1_000): "9227cd03e8",
    PutKey("b", "k", b"v", "j", "i", 5, if_version=7): "9a32a162a16bc40176a16aa16905c2c207",
    DeleteKey("b", "k", "i", 7): "9533a162a16ba16907",
    ClearBucket("b", "i"): "9334a162a169",
    AddChunk("o", "u", 1, b"v", "a", 2): "9835a16fa17501c40176a16102a764656661756c74",
    Resubmit(
        "i",
        1,
        (NewTask("i", b"", TaskSpec("t", "j")),),
        (SavedRun("failed"),),
        (SavedStep("i", "s", "sleep", "cancelled", 2, 3),),
        (DiscardedStep("i", "d", 4),),
        ("i",),
    ): (
        "9a50a169019197a169c400c42d97a174a16aa764656661756c7404950494cd1388cd07d0ce0036ee8064c0c0"
        "ce05265c0090a764656661756c7400c0c0c091dc001aa66661696c6564c0c0c0c2c0c00000c2c290000000c0"
        "c000c2c2c29090c0c2c291dc0018a169a173a5736c656570a963616e63656c6c65640203c0c0c2c0c0c0c000"
        "00c0c2c0c0c000c2c2009194a169a16404c091a169a0a0"
    ),
    CopyKeys((SavedKey("i", "q", b"d", "s"),)): (
        "93519199a169a171c40164a173c0aa756e66696e697368656400c300c2"
    ),
    DropUpload("o", "u"): "9336a16fa175",
    SetDiskQuota("n", 1_000): "9331a16ecd03e8",
    Emit("a", 1, 2, (b"v",)): "9629a161010291c40176a764656661756c74",
    KeepLogs("a", 1, 2, (b"v",)): "962aa161010291c40176a764656661756c74",
    NoteChange("member added", "n4"): "9324ac6d656d626572206164646564a26e34",
    Fail("a", 1, "broken", started=False): "9707a16101a662726f6b656ec3a764656661756c74c2",
    Fail("a", 1, "broken", exception=b"e"): "9807a16101a662726f6b656ec3a764656661756c74c3c40165",
    Fail(
        "a", 1, "broken", retry_after_ms=5, counts=False, pause="l"
    ): "9b07a16101a662726f6b656ec3a764656661756c74c3c005c2a16c",
    AddSteps("a", 1, (NewStep("s#1", b"r"),), (), "json", (2, 3), continues=True): (
        "9a2ca161019198a3732331c40172c0c0c0c0c2c090a46a736f6e920203c3c0a764656661756c74"
    ),
    AddSteps("a", 1, (NewStep("s#1", task=0),), (NewTask.of("b", "t", b"", "json"),), "json"): (
        "9a2ca161019198a3732331c0c0c0c000c2c09197a162c400c43097a174a46a736f6ea764656661756c740495"
        "0494cd1388cd07d0ce0036ee8064c0c0ce05265c0090a764656661756c7400c0c0c0a46a736f6ec0c2c0a764"
        "656661756c74"
    ),
    Suspend("a", 1, (("s#1", "s#2"), ("t#1",)), (2, 3)): (
        "962da161019292a3732331a373233291a3742331920203a764656661756c74"
    ),
    AddSteps("a", 1, (NewStep("s#1", inputs="i", attempt=NewAttempt()),), (), "json", replay=2): (
        "9b2ca16101919ba3732331c0c0c0c0c0c2c0a169c0950100c0c0c390a46a736f6ec0c2c0a764656661756c7402"
    ),
    AddSteps(
        "a", 1, (NewStep("s#1", b"r", compensates="failure"),), warnings=("w",), untimed_ms=3
    ): (
        "9d2ca16101919aa3732331c40172c0c0c0c0c2c0c0a76661696c75726590b86170706c69636174696f6e2f6f"
        "637465742d73747265616dc0c2c0a764656661756c740191a17703"
    ),
    AddSteps("a", 1, (NewStep("s#1", error="e", attempt=NewAttempt(2, 3, Backoff(), 4)),)): (
        "9a2ca16101919ba3732331c0a165c0c0c0c2c0c0c095020394cd1388cd07d0ce0036ee806404c390b8617070"
        "6c69636174696f6e2f6f637465742d73747265616dc0c2c0a764656661756c74"
    ),
    AddSteps("a", 1, (NewStep("s#1", attempt=NewAttempt(limits=(("l", 2),))),), (), "json"): (
        "9a2ca16101919ba3732331c0c0c0c0c0c2c0c0c0960100c0c0c39192a16c0290a46a736f6ec0c2c0a7646566"
        "61756c74"
    ),
    AddSteps("a", 1, (NewStep("s#1", b"ticket", uploaded_by="me"),), (), "json"): (
        "9a2ca16101919da3732331c4067469636b6574c0c0c0c0c2c0c0c0c0c2a26d6590a46a736f6ec0c2c0a76465"
        "6661756c74"
    ),
    AddSteps("a", 1, (), (), "json", proposed_ids=("b", "")): (
        "9f2ca161019090a46a736f6ec0c2c0a764656661756c74019000c292a162a0"
    ),
    ActOnTasks(
        "o", OperationKind.RESUME, TaskFilter(error=FormerErrorFilter(step="s")), keeps_signals=True
    ): (
        "9f19a16fa6726573756d65dc0019c0c0c0c0c0c0c0c090c0c0c0c0c0c0c0c0c0c0c290c0c0c2a173a7646566"
        "61756c74c0c2c0c0c20000c0c0c3"
    ),
    Suspend("a", 1, ((),), read=(("s", 1),)): "992da161019190c0a764656661756c7401c09192a17301",
    Heartbeat(
        "w", (), "n", places=(("t", "p"),)
    ): "9904a17790a16ea764656661756c74c300009192a174a170",
    Suspend("a", 1, ((),), replay=2, seen=0): ("982da161019190c0a764656661756c740200"),
    Fail("a", 1, "e", step="s#1", cursor=(2, 3)): (
        "9e07a16101a165c3a764656661756c74c3c0c0c3c0c2a3732331920203"
    ),
    Fail("a", 1, "e", has_crashed=True): ("9f07a16101a165c3a764656661756c74c3c0c0c3c0c2c0c0c3"),
    Register("w", "me", ("q",), (), (), 1, "n1", runs_steps=True, replay=2): (
        "9e02a177a26d6591a171909001a26e31a764656661756c74c0c2c3c202"
    ),
    Restart("a", 1, b"c", "json", (("go", 2),)): (
        "972ea16101c40163a46a736f6e9192a2676f02a764656661756c74"
    ),
    ReportMatches("o", (1,), (2,)): "9530a16f91019102a764656661756c74",
    Signal("a", "go", b"d", "json", "i"): "972fa161a2676fc40164a46a736f6ea169a764656661756c74",
    Cancel("a", force=True): "940aa161a764656661756c74c3",
    DeleteTask("a"): "933ca161a764656661756c74",
    Retry("a", from_step="s#1"): "940ba161a764656661756c74a3732331",
    Retry("a", from_step="s#1", discards_signals=True): "950ba161a764656661756c74a3732331c3",
    Retry("a", accepted=("r",), past=("f",), results=(("c", b"1"),), content_type="json"): (
        "9e0ba161a764656661756c74c0c290c2c2c0c291a17291a1669192a163c40131a46a736f6e"
    ),
    Fail("a", 1, "", is_cancelled=True): "9c07a16101a0c3a764656661756c74c3c0c0c3c0c3",
    Register("w", "me", (), (), (), 1, "n1", runs_steps=True): (
        "9c02a177a26d6590909001a26e31a764656661756c74c0c2c3"
    ),
    Submit((NewTask.of("a", "t", b"", "json", depends_on=("b",), notify=Notify("n")),)): (
        "92019197a161c400c464dc0012a174a46a736f6ea764656661756c7404950494cd1388cd07d0ce0036ee8064"
        "c0c0ce05265c0090a764656661756c7400c090c0c0c090c2c2c293a16e94a9636f6d706c65746564a6666169"
        "6c6564a963616e63656c6c6564a765787069726564c000c09990c0c0c0c0c0c0c091a162c0"
    ),
}


def entry_of(*each, groups=None):
    packed = [codec.pack_command(command) for command in each]
    return codec.pack_entry(40, 50, groups or [("n1", 7, packed)])


def test_every_command_has_its_bytes():
    assert {type(command) for command in WRITTEN} == set(COMMANDS)


@pytest.mark.parametrize("command", WRITTEN, ids=lambda command: command.op)
def test_a_command_is_written_as_ever(command):
    assert codec.pack_command(command).hex() == WRITTEN[command]


@pytest.mark.parametrize("command", WRITTEN, ids=lambda command: command.op)
def test_what_was_ever_written_is_read(command):
    assert codec.unpack_commands([bytes.fromhex(WRITTEN[command])]) == (command,)


def test_an_attempt_is_read_with_its_types():
    step = NewStep("s#1", attempt=NewAttempt(backoff=Backoff()))

    (command,) = codec.unpack_commands([codec.pack_command(AddSteps("a", 1, (step,)))])

    attempt = command.steps[0].attempt
    assert (type(attempt), type(attempt.backoff)) == (NewAttempt, Backoff)


def test_what_is_read_has_the_machines_types():
    (command,) = codec.unpack_commands([codec.pack_command(Submit((TASK,)))])

    (task,) = command.tasks
    assert (type(task), type(task.spec), type(task.extras)) == (NewTask, TaskSpec, Extras)
    assert (type(task.spec.policy), type(task.spec.policy.backoff)) == (Policy, Backoff)


def test_fields_that_an_older_program_did_not_write_have_their_defaults():
    spec = msgpack.packb(["t", "json"])

    read = codec.unpack_commands([msgpack.packb([13]), msgpack.packb([1, [["a", b"", spec]]])])

    assert read == (BeginTerm(), Submit((NewTask.of("a", "t", b"", "json"),)))


def test_equal_specs_are_one_in_memory():
    packed = codec.pack_command(Submit((TASK, TASK._replace(id="b"))))

    (command,) = codec.unpack_commands([packed])

    assert command.tasks[0].spec is command.tasks[1].spec


def test_an_entry_reads_as_it_was_written():
    raw = codec.pack_entry(
        40,
        50,
        [
            ("n1", 7, [codec.pack_command(Tick()), codec.pack_command(Cancel("a"))]),
            ("n2", 2**40, [codec.pack_command(Retry("b"))]),
        ],
    )

    assert codec.unpack_entry(raw) == (
        1,
        40,
        50,
        (("n1", 7, (Tick(), Cancel("a"))), ("n2", 2**40, (Retry("b"),))),
    )


@pytest.mark.parametrize("count", [0, 15, 16, 65_535, 65_536])
def test_an_entry_holds_any_number_of_commands(count):
    raw = codec.pack_entry(0, 0, [("n1", 1, [codec.pack_command(Tick())] * count)])

    assert len(codec.unpack_entry(raw).groups[0].commands) == count


def test_an_entry_of_another_version_is_not_guessed_at():
    with pytest.raises(UnsupportedVersion, match="version 9; this program supports version 1"):
        codec.unpack_entry(msgpack.packb([9, "something", "else"]))


def test_an_op_of_another_program_is_not_guessed_at():
    with pytest.raises(UnsupportedVersion, match="op code 99; this program supports 1 to"):
        codec.unpack_commands([msgpack.packb([99])])


def test_an_unknown_op_within_an_entry_is_named_too():
    raw = codec.pack_entry(0, 0, [("n1", 1, [msgpack.packb([99])])])

    with pytest.raises(UnsupportedVersion, match="op code 99"):
        codec.unpack_entry(raw)


@pytest.mark.parametrize(
    "raw",
    [
        b"",
        b"\xc1",
        b"\x93\x01",
        msgpack.packb(5),
        msgpack.packb([]),
        msgpack.packb(["1"]),
        msgpack.packb([1, 2]),
        msgpack.packb([1, 2, 3, [[]]]),
        msgpack.packb([1, 2, 3, [[5, 1, []]]]),
        msgpack.packb([1, 2, 3, [["n1", 1, [5]]]]),
        msgpack.packb([1, 2, 3, [["n1", 1, [[10]]]]]),
        msgpack.packb([1, 2, 3, [["n1", 1, [[1, [[1]]]]]]]),
        msgpack.packb([1, 2, 3, [["n1", 1, [[["unhashable"]]]]]]),
        msgpack.packb([1, 2, 3, [["n1", 1, [[[{}]]]]]]),
        msgpack.packb([1, 2, 3, []]) + b"more",
    ],
)
def test_what_is_no_entry_is_refused(raw):
    with pytest.raises((WireError, UnsupportedVersion)):
        codec.unpack_entry(raw)


@pytest.mark.parametrize(
    "raw",
    [b"", b"\xc1", *(msgpack.packb(each) for each in (5, [], [10], [True, []], [{}], ["submit"]))],
)
def test_what_is_no_command_is_refused(raw):
    with pytest.raises(WireError):
        codec.unpack_commands([raw])


def test_an_integer_beyond_64_bits_is_not_written():
    with pytest.raises(OverflowError):
        codec.pack_command(Complete("a", 2**64, b""))


def test_what_was_not_written_leaves_no_trace():
    with pytest.raises(OverflowError):
        codec.pack_command(Complete("a", 2**64, b""))

    assert codec.pack_command(Tick()).hex() == WRITTEN[Tick()]


def a_machine():
    task = TASK._replace(spec=TASK.spec._replace(namespace="default"))
    machine = StateMachine()
    machine.apply_entry(
        [
            Register("w", "me", ("images",), (), ("gpu", "ssd"), 4, "n1"),
            Offer("w", 1, 1, is_standing=True),
            Submit((task._replace(delay_ms=0, run_at_ms=None),)),
            Submit((task._replace(id="0191", idempotency=None),)),
            PauseQueue("images"),
            PurgeQueue("operation", "none"),
        ],
        index=1,
        term=2,
        cluster_time_ms=3,
        wall_time_ms=4,
    )
    machine.seal(b"raw", b"outcome")
    return machine


def load(packed):
    loader = codec.StateMachineLoader()
    for raw in packed:
        loader.feed(raw)
    return loader.finish()


# The bytes of a snapshot. Disks contain such bytes, so every later version must read them.
SNAPSHOT = (
    (
        "dc001200a668656164657201c410bb69e6eb79501af9658b2fc5e796ab3201020304cd3a98cd13880003ce"
        "0030000001cf7fffffffffffffffcd17c40001"
    ),
    "9601a57370616365a764656661756c74020000",
    "9302a6706175736564a6696d61676573",
    (
        "9503a57461736b739a92a430313930a43031393191c40200ff929197a6726573697a65b06170706c696361"
        "74696f6e2f6a736f6ea6696d61676573099502940102030407080992a3677075a3737364a764656661756c"
        "74c401009291939192a16ba176a430302d31a26d65c401009292aa70726f63657373696e67a97363686564"
        "756c6564c402000192919401020304c4010092020392d3fffffd6cd22ffff70092c006920c0ec40100dc00"
        "129291a177c40100910191c091c0910491c091c0910391009101910091c291c09291c0c4010091c09291c0"
        "c4010091c0919900010203a66c6561736564a1770101c0"
    ),
    (
        "dc001704a7776f726b65727391a17791a26d659291a764656661756c74c40100929191a6696d61676573c4"
        "0100929190c40100929192a3677075a3737364c4010091049291a26e31c401009291a6616374697665c401"
        "009104910491cd3a9b91919201a4303139309101910091c391009101910191009101"
    ),
    "9505a472696e67000005",
    (
        "9706a66576656e74739d01000203ad776f726b65725f6a6f696e6564c0c0a6616374697665a177c0c0c0a2"
        "6e319d01010203a97375626d6974746564a430313930a6696d61676573a770656e64696e67c0c0c0c0c09d"
        "01020203a66c6561736564a430313930a6696d61676573aa70726f63657373696e67a1770101c0c09d0103"
        "0203a97375626d6974746564a430313931a6696d61676573a97363686564756c6564c0c0c0c0c09d010402"
        "03ac71756575655f706175736564c0a6696d61676573c0c0c0c0c0c0"
    ),
    "9307a873657373696f6e7301",
    (
        "9308aa6f7065726174696f6e739aa96f7065726174696f6ea764656661756c74a57075726765a46e6f6e65"
        "c00000000003"
    ),
    (
        "9309a46b65797394d9206538336133316138373261303430343465326239373362333364623032613537c4"
        "0164a430313930ce05265c04"
    ),
    "920aa3656e64",
)


def test_a_snapshot_is_written_as_ever():
    assert tuple(raw.hex() for raw in codec.dump_state_machine(a_machine())) == SNAPSHOT


def test_a_snapshot_is_read_as_it_was_written():
    machine = load(map(bytes.fromhex, SNAPSHOT))

    assert tuple(raw.hex() for raw in codec.dump_state_machine(machine)) == SNAPSHOT
    assert machine.answer(GetTask("0190")) == a_machine().answer(GetTask("0190"))
    assert machine.state_hash == a_machine().state_hash


def test_a_snapshot_that_breaks_off_is_damaged():
    *rest, _ = codec.dump_state_machine(a_machine())

    with pytest.raises(StorageDamaged, match="is incomplete"):
        load(rest)


@pytest.mark.parametrize("raw", [b"", b"\xc1", msgpack.packb(5), msgpack.packb([0, "tasks"])])
def test_what_is_no_snapshot_is_damaged(raw):
    with pytest.raises(StorageDamaged, match="cannot read the snapshot"):
        load([raw])


def test_a_snapshot_of_a_newer_program_is_not_guessed_at():
    with pytest.raises(UnsupportedVersion, match="version 99; this program supports up to 12"):
        load([msgpack.packb([0, "header", 99, "something", "else"])])


@pytest.mark.parametrize("command", WRITTEN, ids=lambda command: command.op)
def test_every_command_can_be_read_in_the_log(command):
    (shown,) = rendered(entry_of(command))

    assert isinstance(shown["op"], str)
    assert all("id" in task for task in shown.get("tasks", ()))


def test_an_entry_is_described_without_payloads_and_secrets():
    entry = codec.unpack_entry(entry_of(Submit((TASK,)), Complete("a", 1, b"secret")))

    described = describe(entry)

    assert described["cluster_time_ms"] == 40
    assert described["wall_time_ms"] == 50
    assert described["commands"] == [
        {
            "op": "submit",
            "origin": "n1",
            "tasks": [
                {
                    "id": "0190",
                    "type": "resize",
                    "payload": "2 bytes",
                    "content_type": "application/json",
                    "queue": "images",
                    "priority": 9,
                    "delay_ms": 5,
                    "run_at_ms": 6,
                    "policy": {
                        "max_attempts": 2,
                        "backoff": {
                            "initial_ms": 1,
                            "multiplier_thousandths": 2,
                            "max_ms": 3,
                            "jitter_thousandths": 4,
                        },
                        "timeout_ms": 7,
                        "ttl_ms": 8,
                        "retention_ms": 9,
                    },
                    "requires": ["gpu", "ssd"],
                    "meta": ["k"],
                    "traceparent": "00-1",
                    "submitted_by": "me",
                    "idempotency_key": "i",
                    "namespace": "theirs",
                }
            ],
        },
        {
            "op": "complete",
            "origin": "n1",
            "task_id": "a",
            "lease_token": 1,
            "result": "6 bytes",
            "content_type": "application/octet-stream",
            "namespace": "default",
        },
    ]


def test_a_long_string_is_described_by_its_beginning():
    entry = codec.unpack_entry(entry_of(Fail("a", 1, "x" * 500)))

    assert describe(entry)["commands"][0]["error"] == "x" * 200 + "… 500 characters"


@pytest.mark.parametrize("handed", [1, None, "text", b"garbage", b""])
def test_what_is_no_command_is_told_so(handed: object) -> None:
    with pytest.raises(WireError):
        codec.unpack_commands([handed])  # type: ignore[list-item]


def test_what_the_rules_of_version_3_know_of_a_submission_is_read_back():
    new = NewTask.of("a", "t", b"", "json", left_out=5, argument="url")

    assert codec.unpack_commands([codec.pack_command(Submit((new,)))]) == (Submit((new,)),)


def test_options_are_described_without_the_values_of_their_meta():
    described = describe(codec.unpack_entry(entry_of(SetTypeOptions(("t",), (PAY,)))))

    (command,) = described["commands"]
    assert (command["types"], command["options"][0]["meta"]) == (["t"], ["k"])
