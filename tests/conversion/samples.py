"""Samples of all that pydantic, pydantic-extra-types and SQLModel export, and of standard types.

A sample is an annotation and some inputs. Pydantic makes the values from these inputs, and judges
whether they survive JSON. This file imports nothing from Quorate.
"""

import collections
import dataclasses
import datetime as dt
import enum
import importlib
import ipaddress
import os
import pathlib
import pkgutil
import re
import types
import typing
import uuid
import warnings
from collections import abc
from contextlib import suppress
from decimal import Decimal
from fractions import Fraction
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, TypeVar
from zoneinfo import ZoneInfo

import pydantic as p
import pydantic_core
import pydantic_extra_types
from pydantic.alias_generators import to_camel
from pydantic_core import core_schema
from typing_extensions import TypeAliasType, TypedDict

from tests.conversion.tables import Customer, Invoice, InvoiceFields

T = TypeVar("T")
DAY, MOMENT = "2030-01-31", "2030-01-31T12:30:00.000005+02:00"
HERE = pathlib.Path(__file__).resolve()
URLS = {
    "AnyUrl": "x://a/b?c=d", "AnyHttpUrl": "http://a", "HttpUrl": "https://bücher.example/a b#c",
    "FileUrl": "file:///a", "FtpUrl": "ftp://a", "WebsocketUrl": "ws://a",
    "AnyWebsocketUrl": "wss://a",
}  # fmt: skip
DSNS = {
    "PostgresDsn": "postgres://u:p@a:1,b:2/d", "CockroachDsn": "cockroachdb://a/d",
    "AmqpDsn": "amqp://a", "RedisDsn": "redis://a", "MongoDsn": "mongodb://a/d",
    "KafkaDsn": "kafka://a", "NatsDsn": "nats://a", "MySQLDsn": "mysql://a/d",
    "MariaDBDsn": "mariadb://a/d", "ClickHouseDsn": "clickhouse+native://a/d",
    "SnowflakeDsn": "snowflake://u:p@a/d",
}  # fmt: skip
UUIDS = {f"UUID{n}": f"01890a5d-ac96-{n}74b-bcce-b302099a8057" for n in (1, 3, 4, 5, 6, 7, 8)}


def model(config=None, /, **members):
    """A model. A tuple is a field's type and default; other members stand in the class's body."""
    fields = {name: each for name, each in members.items() if isinstance(each, tuple)}
    body = members | {name: default for name, (_, default) in fields.items()}
    body["__annotations__"] = {name: hint for name, (hint, _) in fields.items()}
    return type(
        "Model", (p.BaseModel,), {**body, "__module__": __name__, "model_config": config or {}}
    )


class Money:
    """A class of the user, which pydantic knows only through annotations."""

    def __init__(self, text):
        self.text = str(text)

    def __str__(self):
        return self.text

    def __eq__(self, other):
        return type(other) is type(self) and other.text == self.text

    def __hash__(self):
        return hash(self.text)


def money_schema(kind, _handler):
    return core_schema.json_or_python_schema(
        core_schema.no_info_after_validator_function(kind, core_schema.str_schema()),
        core_schema.is_instance_schema(kind),
        serialization=core_schema.to_string_ser_schema(),
    )


class KnownMoney(Money):
    __get_pydantic_core_schema__ = classmethod(lambda cls, _, handler: money_schema(cls, handler))


class Hex(p.EncoderProtocol):
    decode = staticmethod(lambda data: bytes.fromhex(data.decode()))
    encode = staticmethod(lambda value: value.hex().encode())
    get_json_format = staticmethod(lambda: "hex")


def german_day(text):
    return dt.date(*map(int, reversed(text.split(".")))) if isinstance(text, str) else text


def comma_separated(text):
    return text.split(",") if isinstance(text, str) else text


def cents_in_json(amount, info):
    return (
        Decimal(amount) / 100
        if info.mode == "json"
        else p.TypeAdapter(Decimal).validate_python(amount, strict=True)
    )


class Cat(p.BaseModel):
    kind: Literal["cat"] = "cat"
    home: p.HttpUrl | None = None


class Dog(p.BaseModel):
    kind: Literal["dog"] = "dog"


class Tree(p.BaseModel, Generic[T]):
    leaf: T
    branches: "list[Tree[T]]" = []


@p.dataclasses.dataclass
class Checked:
    zone: ZoneInfo
    due_on: dt.date = p.Field(alias="dueOn")


@p.with_config(p.ConfigDict(alias_generator=to_camel))
class Camel(TypedDict):
    due_on: dt.date


@dataclasses.dataclass
class Aliased:
    dry_run: Annotated[bool, p.Field(alias="dryRun")] = False


class Point(NamedTuple):
    x: Decimal
    home: p.HttpUrl


def kind_of(pet):
    return pet["kind"] if isinstance(pet, dict) else pet.kind


def with_private(value):
    value._seen = 1
    return value


def named(module, inputs):
    """The samples of exports that are annotations themselves."""
    return {name: [(getattr(module, name), each)] for name, each in inputs.items()}


def of_pydantic():
    private = model(_seen=p.PrivateAttr(0))
    tagged = Annotated[Cat, p.Tag("cat")] | Annotated[Dog, p.Tag("dog")]
    german = p.PlainSerializer(lambda day: f"{day:%d.%m.%Y}", when_used="json")
    reveal = p.field_serializer("a", when_used="json")(lambda self, a: a.get_secret_value())  # noqa: ARG005
    in_cents = p.PlainSerializer(lambda amount: int(amount * 100), when_used="json")
    return named(p, URLS | DSNS | UUIDS | {
        "EmailStr": "a@example.com", "NameEmail": "A B <a@example.com>", "IPvAnyAddress": "::1",
        "IPvAnyInterface": "127.0.0.1/8", "IPvAnyNetwork": "127.0.0.0/8", "StrictStr": "1",
        "PositiveInt": 1, "NegativeInt": -1, "NonNegativeInt": 0, "NonPositiveInt": 0,
        "PositiveFloat": 0.1, "NegativeFloat": -0.1, "NonNegativeFloat": 0, "NonPositiveFloat": 0,
        "FiniteFloat": 1e300, "FilePath": HERE, "DirectoryPath": HERE.parent,
        "NewPath": HERE.parent / "new", "SecretStr": "hidden", "SecretBytes": b"hidden",
        "StrictBool": True, "StrictBytes": b"a", "StrictInt": 1, "StrictFloat": 1.0,
        "PaymentCardNumber": "4242424242424242", "ByteSize": "1KiB", "PastDate": "2000-01-31",
        "FutureDate": "2999-01-31", "PastDatetime": "2000-01-31T12:00Z",
        "FutureDatetime": "2999-01-31T12:00Z", "AwareDatetime": MOMENT,
        "NaiveDatetime": "2030-01-31T12:00", "Base64Str": "aGVsbG8=", "Base64UrlBytes": "__4=",
        "Base64UrlStr": "Pz8_",
    }) | {
        "Base64Bytes": [(p.Base64Bytes, "aGVsbG8=", "//4=", "YSwgYiwgYywgZA==")],
        "SocketPath": [(p.SocketPath, "socket")],  # The tests make it in the working directory.
        "ImportString": [(p.ImportString, "math.cos", "decimal.Decimal", "math")],
        "Json": [(p.Json, '{"a": [1]}', "5"), (p.Json[list[dt.date]], f'["{DAY}"]')],
        "JsonValue": [(p.JsonValue, {"a": [1, 1.5, None, {"b": True}]}, "1", None)],
        "Secret": [(p.Secret[dt.date], DAY)],
        "Strict": [(Annotated[dt.date, p.Strict()], dt.date(2030, 1, 31))],
        "conbytes": [(p.conbytes(max_length=2), b"a", b"\xff")],
        "conlist": [(p.conlist(dt.date, min_length=1), [DAY])],
        "conset": [(p.conset(Decimal), ["1.10", "2"])],
        "confrozenset": [(p.confrozenset(int), [2, 1])],
        "constr": [(p.constr(to_lower=True), "A")],
        "conint": [(p.conint(gt=0), 1)],
        "confloat": [(p.confloat(gt=0), 1)],
        "condecimal": [(p.condecimal(decimal_places=2), "9.90")],
        "condate": [(p.condate(gt=dt.date.min), DAY)],
        "StringConstraints": [(Annotated[str, p.StringConstraints(strip_whitespace=True)], " a ")],
        "UrlConstraints": [(Annotated[p.AnyUrl, p.UrlConstraints(default_port=1)], "x://a")],
        "AllowInfNan": [(Annotated[Decimal, p.AllowInfNan()], "Infinity")],
        "EncoderProtocol": [(Annotated[bytes, p.EncodedBytes(Hex)], "ff00")],
        "EncodedBytes": [(Annotated[bytes, p.EncodedBytes(Hex)], "7a")],
        "EncodedStr": [(Annotated[str, p.EncodedStr(Hex)], "7a")],
        "Base64Encoder": [(Annotated[str, p.EncodedStr(p.Base64Encoder)], "w6Q=")],
        "GetPydanticSchema": [(Annotated[Money, p.GetPydanticSchema(money_schema)], Money("1 €"))],
        "GetCoreSchemaHandler": [(KnownMoney, KnownMoney("1 €"))],
        "Tag": [(Annotated[tagged, p.Discriminator(kind_of)], Dog(), Cat(home="http://a"))],
        "Discriminator": [(Annotated[Cat | Dog, p.Discriminator("kind")], Dog())],
        "FailFast": [(Annotated[list[dt.date], p.FailFast()], [DAY])],
        "OnErrorOmit": [(list[p.OnErrorOmit[dt.date]], [DAY, "never"])],
        "AfterValidator": [(Annotated[str, p.AfterValidator(str.lower)], "A"),
                           (Annotated[p.HttpUrl, p.AfterValidator(str)], "http://a")],
        "BeforeValidator": [(Annotated[dt.date, p.BeforeValidator(german_day), german], "31.1.2030")],
        "PlainValidator": [(Annotated[Money, p.PlainValidator(Money), p.PlainSerializer(str)], "1")],
        "WrapValidator": [(Annotated[dt.date, p.WrapValidator(lambda v, inner: inner(v))], DAY)],
        "ValidationInfo": [(Annotated[Decimal, p.PlainValidator(cents_in_json), in_cents], Decimal("9.9"))],
        "SkipValidation": [(p.SkipValidation[int], 1), (p.SkipValidation[dt.date], dt.date.min)],
        "ValidateAs": [(Annotated[Money, p.ValidateAs(str, Money), p.PlainSerializer(str)], "1")],
        "InstanceOf": [(p.InstanceOf[Dog], Dog()), (p.InstanceOf[Money], Money("1"))],
        "WithJsonSchema": [(Annotated[dt.date, p.WithJsonSchema({})], DAY)],
        "PlainSerializer": [
            (Annotated[list[str], p.BeforeValidator(comma_separated), p.PlainSerializer(",".join)], "a,b"),
            (Annotated[Decimal, p.PlainSerializer(float, when_used="json")], "9.5"),
        ],
        "WrapSerializer": [(Annotated[dt.date, p.WrapSerializer(lambda v, inner: inner(v))], DAY)],
        "SerializeAsAny": [(p.SerializeAsAny[Cat], {"home": "http://a"})],
        "BaseModel": [(Tree[p.HttpUrl], {"leaf": "http://a", "branches": [{"leaf": "http://b"}]})],
        "create_model": [(p.create_model("Made", a=(dt.date, ...)), {"a": DAY})],
        "RootModel": [(p.RootModel[list[p.HttpUrl]], ["http://a"]), (p.RootModel[ZoneInfo], "UTC")],
        "dataclasses": [(Checked, {"zone": "UTC", "dueOn": DAY})],
        "with_config": [(Camel, {"dueOn": DAY})],
        "Field": [(Aliased, {"dryRun": True}), (model(a=(int, p.Field(0, exclude=True))), {}, {"a": 1})],
        "PrivateAttr": [(private, {}, with_private(private()))],
        "MISSING": [(model(a=(int | p.MISSING, p.MISSING)), {}, {"a": 1})],
        "computed_field": [(model({"extra": "forbid"}, b=p.computed_field(lambda _: 1, return_type=int)), {})],
        "AliasChoices": [(model(a=(int, p.Field(validation_alias=p.AliasChoices("b", "a")))), {"b": 1})],
        "AliasPath": [(model(a=(int, p.Field(validation_alias=p.AliasPath("b", "c")))), {"b": {"c": 1}})],
        "AliasGenerator": [(model({"alias_generator": p.AliasGenerator(str.upper)}, a=(int, 0)), {"A": 1})],
        "ConfigDict": [
            (model({"ser_json_bytes": "base64", "val_json_bytes": "base64"}, a=(bytes, ...)), {"a": b"\xff"}),
            (model({"ser_json_timedelta": "float"}, a=(dt.timedelta, ...)), {"a": 1.5}),
            (model({"ser_json_inf_nan": "strings"}, a=(Decimal, ...)), {"a": 1}),
            (model({"use_enum_values": True}, a=(Size, Size.SMALL)), {}, {"a": "small"}),
            (model({"extra": "allow"}), {"a": [1]}, {"a": Decimal(1)}),
            (model({"strict": True}, a=(ZoneInfo, ...), b=(bytes, b"")), {"a": ZoneInfo("UTC"), "b": b"a"}),
        ],
        "field_validator": [(model(a=(str, ...), v=p.field_validator("a")(lambda a: a.lower())), {"a": "A"})],
        "validator": [(model(a=(str, ...), v=p.validator("a")(lambda cls, a: a.lower())), {"a": "A"})],  # noqa: ARG005
        "model_validator": [(model(a=(int, 0), v=p.model_validator(mode="after")(lambda self: self)), {"a": 1})],
        "root_validator": [(model(a=(int, 0), v=p.root_validator(pre=True)(lambda cls, a: a)), {"a": 1})],  # noqa: ARG005
        "field_serializer": [(model(a=(p.SecretStr, ...), s=reveal), {"a": "shown"})],
        "model_serializer": [(model(
            a=(int, ...),
            s=p.model_serializer(lambda self: str(self.a)),
            v=p.model_validator(mode="before")(lambda a: {"a": a} if isinstance(a, str) else a),
        ), "1")],
    }  # fmt: skip


def extra_modules():
    names = (each.name for each in pkgutil.iter_modules(pydantic_extra_types.__path__))
    return {name: importlib.import_module(f"pydantic_extra_types.{name}") for name in names}


def of_extra_types():
    modules = extra_modules()
    media = "Application Audio Font Haptics Image Message Model Multipart Text Video"
    inputs = {
        "color": {"Color": "#ff000080"},
        "coordinate": {"Latitude": 52.5, "Longitude": Decimal("13.4"), "Coordinate": (52.5, 13.4)},
        "country": {"CountryAlpha2": "DE", "CountryAlpha3": "DEU", "CountryNumericCode": "276",
                    "CountryShortName": "Germany"},
        "cron": {"CronStr": "0 7 * * *"},
        "currency_code": {"ISO4217": "XAU", "Currency": "EUR"},
        "domain": {"DomainStr": "example.com"},
        "dsn": DSNS,
        "epoch": {"Number": 1896048000.5, "Integer": 1896048000},
        "iban": {"IBAN": "DE89370400440532013000"},
        "isbn": {"ISBN": "9780306406157"},
        "language_code": {"LanguageAlpha2": "de", "LanguageName": "German", "ISO639_3": "deu",
                          "ISO639_5": "gem"},
        "mac_address": {"MacAddress": "00:00:5e:00:53:01"},
        "mime_types": {"MimeType": "text/csv"}
        | {name: next(iter(getattr(modules["mime_types"], name))) for name in media.split()},
        "mongo_object_id": {"MongoObjectId": "5f9f2f4b9d3c5a7b4c7e6c1d"},
        "path": {"ResolvedFilePath": HERE, "ResolvedDirectoryPath": HERE.parent,
                 "ResolvedNewPath": HERE.parent / "new", "ResolvedExistingPath": HERE,
                 "ExistingPath": HERE},
        "payment": {"PaymentCardBrand": "Visa", "PaymentCardNumber": "4242424242424242"},
        "pendulum_dt": {"DateTime": MOMENT, "Time": "12:30:00", "Date": DAY, "Duration": "P1M2DT3H"},
        "phone_numbers": {"PhoneNumber": "+1 202 555 0123"},
        "routing_number": {"ABARoutingNumber": "122105155"},
        "s3": {"S3Path": "s3://bucket/a/b.csv"},
        "script_code": {"ISO_15924": "Latn"},
        "semantic_version": {"SemanticVersion": "1.2.3-a.1"},
        "semver": {"ManifestVersion": "1.2.3"},
        "timezone_name": {"TimeZoneName": "Europe/Berlin"},
        "ulid": {"ULID": "01BTGNYV6HRNK8K8VKZASZCFPE"},
        "uuid_types": {name: UUIDS[name] for name in ("UUID6", "UUID7", "UUID8")},
    }  # fmt: skip
    phone = Annotated[str, modules["phone_numbers"].PhoneNumberValidator(number_format="E164")]
    resolved = Annotated[pathlib.Path, modules["path"].ResolvedPathType("file")]
    return {
        f"{module}.{name}": sample
        for module, each in inputs.items()
        for name, sample in named(modules[module], each).items()
    } | {
        "phone_numbers.PhoneNumberValidator": [(phone, "+1 202 555 0123")],
        "path.ResolvedPathType": [(resolved, HERE)],
    }


def of_sqlmodel():
    invoice = Invoice(id=uuid.UUID(int=1), total=Decimal("9.90"), due=dt.date(2030, 1, 31))
    return {
        "SQLModel": [(InvoiceFields, {"total": "9.90", "due": DAY})],
        "Field": [(Invoice, invoice)],
        "Relationship": [(Customer, Customer(name="acme"))],
    }


Size = enum.Enum("Size", {"SMALL": "small", "NONE": None})
Rights = enum.Flag("Rights", "READ WRITE")
Level = enum.IntEnum("Level", "LOW HIGH")
Rate = enum.Enum("Rate", {"FULL": Decimal("0.19")})
_COLLECTIONS = (
    list, set, frozenset, collections.deque, abc.Set, abc.MutableSet, abc.Sequence,
    abc.MutableSequence, abc.Iterable,
)  # fmt: skip
_MAPPINGS = (
    dict,
    abc.Mapping,
    abc.MutableMapping,
    collections.OrderedDict,
    collections.defaultdict,
)
_PATHS = (
    pathlib.Path,
    pathlib.PurePath,
    pathlib.PosixPath,
    pathlib.PurePosixPath,
    pathlib.PureWindowsPath,
)

STANDARD = [
    (str, "", "1.000", "ä\0😀"), (bytes, b"a", b"\xff"), (int, 0, -(2**63), 2**64 - 1),
    (float, 0.1, 1e300), (bool, False), (complex, 1 + 2j), (None, None), (types.NoneType, None),
    (object, [1], Decimal(1)), (Any, {"a": 1}, {1}, Money("1")), (abc.Hashable, 1, dt.date.min),
    (dt.date, DAY, dt.date.min), (dt.time, "12:30", "12:30+02:00"),
    (dt.datetime, MOMENT, DAY, dt.datetime(2030, 1, 31, tzinfo=ZoneInfo("Europe/Berlin"))),
    (dt.timedelta, -1.5, dt.timedelta(days=800)), (ZoneInfo, "Europe/Berlin"),
    (Decimal, "9.90", "1E+30"), (Fraction, "1/3", 2), (uuid.UUID, UUIDS["UUID4"]),
    (pydantic_core.Url, "http://a"), (pydantic_core.MultiHostUrl, "x://a,b/c"),
    (ipaddress.IPv4Address, "127.0.0.1"), (ipaddress.IPv4Interface, "127.0.0.1/8"),
    (ipaddress.IPv4Network, "127.0.0.0/8"), (ipaddress.IPv6Address, "::1"),
    (ipaddress.IPv6Interface, "::1/64"), (ipaddress.IPv6Network, "::/64"),
    *((kind, "a/b") for kind in (*_PATHS, os.PathLike, os.PathLike[str])),
    (re.Pattern, "a+", re.compile("a", re.IGNORECASE)), (re.Pattern[bytes], b"a+"),
    (type, int), (type[Money], Money), (abc.Callable, len), (types.EllipsisType, ...),
    (abc.Generator[int, None, None], [1]),
    *((kind[dt.date], [DAY], []) for kind in _COLLECTIONS), *((kind, [1]) for kind in _COLLECTIONS),
    *((kind[int, list[Decimal]], {2: ["1.0"], 1: []}) for kind in _MAPPINGS),
    (dict, {"a": 1}), (collections.Counter[str], {"a": 2}), (typing.Dict, {"a": 1}),  # noqa: UP006
    (typing.List, [1]), (tuple, [1]), (tuple[()], []), (tuple[int, dt.date], [1, DAY]),  # noqa: UP006
    (tuple[dt.date, ...], [DAY]), (Point, ["1", "http://a"]), (Size, "small", None),
    (Rights, Rights.READ, Rights.READ | Rights.WRITE), (Level, 2), (Rate, Rate.FULL),
    (Literal[1, "a", True, None], 1, "a", None), (NewType("Link", p.HttpUrl), "http://a"),
    (TypeVar("Bound", bound=dt.date), DAY), (T, 1), (typing.AnyStr, "a"),
    (TypeAliasType("Days", list[dt.date]), [DAY]), (int | str, 1, "1"),
    (p.HttpUrl | int, "http://a", 1), (ZoneInfo | dt.timedelta, "UTC", 1),
    (dt.datetime | str, "a", dt.datetime(2030, 1, 31, tzinfo=dt.UTC)),
]  # fmt: skip

with warnings.catch_warnings(action="ignore"):  # Some exports are deprecated.
    EXTRA_MODULES = extra_modules()
    BY_LIBRARY = {
        "pydantic": of_pydantic(),
        "extra": of_extra_types(),
        "sqlmodel": of_sqlmodel(),
        "standard": {repr(each[0]).replace(f"{__name__}.", ""): [each] for each in STANDARD},
    }
SAMPLES = {
    f"{library}.{name}": sample
    for library, samples in BY_LIBRARY.items()
    for name, sample in samples.items()
}


class Case(NamedTuple):
    place: str
    hint: Any
    value: Any
    survives: bool  # Whether pydantic writes it as JSON, and reads it back equal.


def cases_of(name):
    """The values of a sample: alone, and in each kind of container."""
    with warnings.catch_warnings(action="ignore"):
        return [
            Case(f"{place} {number}.{at}", outer, whole, survives(outer, whole))
            for number, (hint, *inputs) in enumerate(SAMPLES[name])
            for at, value in enumerate(map(p.TypeAdapter(hint).validate_python, inputs))
            for place, outer, whole in surroundings(hint, value)
        ]


def surroundings(hint, value):
    in_model = model(field=(hint, ...))
    in_dataclass = dataclasses.make_dataclass("Record", [("field", hint)])
    yield "alone", hint, value
    with suppress(TypeError):  # Python makes no union of an annotation that has no hash.
        yield "optional item", list[typing.Optional[hint]], [value, None]  # noqa: UP045
    yield "model", in_model, in_model.model_construct(field=value)
    yield "dataclass", in_dataclass, in_dataclass(value)
    if isinstance(value, abc.Hashable):
        yield "key", dict[hint, int], {value: 1}


def survives(hint, value):
    adapter = p.TypeAdapter(hint)
    try:
        written = adapter.dump_json(value, by_alias=True, round_trip=True)
        return adapter.validate_json(written) == value
    except Exception:  # noqa: BLE001 - The samples' validators raise what they like.
        return False
