"""librdkafka's mock cluster of three brokers, with librdkafka's producer and consumer as the independent client.

    kafka_cluster.py [CERT KEY CA]

The first line of output is the list of brokers. Each line of input is a JSON array with a method of `Cluster` and its
arguments, and gets a line of JSON as its answer.

Each broker stands behind a gate, which mends the answers in which the mock differs from Kafka, and can make the link slow
or silent. The mock has neither TLS nor SASL. With certificates, the gate ends TLS and asks for a client certificate and for
the login `edge` with the password `pass word`. The independent client passes the same gates, which shows that they follow
the protocol.
"""

import asyncio
import base64
import contextlib
import ctypes
import functools
import hashlib
import hmac
import json
import os
import re
import ssl
import struct
import sys
import threading
from collections.abc import Generator
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

BROKERS = (1, 2, 3)
USER, PASSWORD = b"edge", b"pass word"
SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 17, 18, 36
AUTHENTICATION_FAILED = 58


class Cluster:
    def __init__(self, tls_files: list[str]) -> None:
        # The wheel has no binding for the mock, so this finds the library that the wheel has loaded.
        maps = Path("/proc/self/maps").read_text().splitlines()
        self.library = ctypes.CDLL(next(line.split(maxsplit=5)[5] for line in maps if "/librdkafka" in line))
        for function in ("rd_kafka_conf_new", "rd_kafka_new", "rd_kafka_mock_cluster_new"):
            getattr(self.library, function).restype = ctypes.c_void_p
        self.library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
        quiet = ctypes.c_void_p(self.library.rd_kafka_conf_new())
        self.library.rd_kafka_conf_set(quiet, b"log_level", b"2", None, ctypes.c_size_t(0))
        owner = ctypes.c_void_p(self.library.rd_kafka_new(0, quiet, None, ctypes.c_size_t(0)))
        self.handle = ctypes.c_void_p(self.library.rd_kafka_mock_cluster_new(owner, len(BROKERS)))
        self.brokers: str = self.library.rd_kafka_mock_cluster_bootstraps(self.handle).decode()
        self.login: dict[str, Any] = {}
        self.mechanisms: set[str] = set()
        self.bytes_per_s: dict[int, int] = {}
        self.add_gates(self.ask_for_login(*tls_files) if tls_files else None)

    def mock(self, function: str, *arguments: str | int) -> None:
        """Calls a function of rdkafka_mock.h."""
        values = [one.encode() if isinstance(one, str) else ctypes.c_long(one) for one in arguments]
        getattr(self.library, f"rd_kafka_mock_{function}")(self.handle, *values)

    def write(self, topic: str, records: list[dict[str, Any]], options: dict[str, Any]) -> None:
        """Each record has arguments of `produce`. With a `transactional.id`, `abort` ends the transaction that way."""
        aborts = options.pop("abort", False)
        producer = Producer({**self.client(), "partitioner": "murmur2", **options})
        if "transactional.id" in options:
            producer.init_transactions(30)
            producer.begin_transaction()
        errors: list[KafkaError | None] = []
        for record in records:
            producer.produce(topic, on_delivery=lambda error, _: errors.append(error), **record)
        producer.flush(30)
        if errors != [None] * len(records):
            sys.exit(f"not written: {errors}")
        if "transactional.id" in options:
            (producer.abort_transaction if aborts else producer.commit_transaction)(30)

    def read(self, topic: str, options: dict[str, Any]) -> list[dict[str, Any]]:
        """All records, in the order of each partition."""
        settings = {"group.id": "reader", "enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 5}
        settings["enable.auto.commit"] = False
        consumer = Consumer({**self.client(), **settings, "isolation.level": "read_uncommitted", **options})
        left = set(consumer.list_topics(topic, 30).topics[topic].partitions)
        consumer.assign([TopicPartition(topic, partition, 0) for partition in left])
        records = []
        while left:
            record: Any = consumer.poll(30)
            if record.error():
                left.discard(record.partition())
                continue
            headers = {name: value.decode() for name, value in record.headers() or []}
            key, value = record.key() and record.key().decode(), record.value().decode()
            records.append({"partition": record.partition(), "key": key, "value": value, "headers": headers})
        consumer.close()
        return records

    def committed(self, group: str, topic: str, partition: int) -> int:
        consumer = Consumer({**self.client(), "group.id": group, "enable.auto.commit": False})
        offset: int = consumer.committed([TopicPartition(topic, partition)], 30)[0].offset
        consumer.close()
        return offset

    def logins(self) -> list[str]:
        """The mechanisms of the logins that have succeeded since the last call."""
        mechanisms, self.mechanisms = self.mechanisms, set()
        return sorted(mechanisms)

    def limit(self, broker: int, bytes_per_s: int | None) -> None:
        """Limits the speed of each connection to a broker. At 0 the bytes wait, as behind a firewall."""
        self.bytes_per_s.pop(broker, None)
        if bytes_per_s is not None:
            self.bytes_per_s[broker] = bytes_per_s

    def client(self) -> dict[str, Any]:
        return {"bootstrap.servers": self.brokers, "log_level": 2, **self.login}

    def ask_for_login(self, cert: str, key: str, ca: str) -> ssl.SSLContext:
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca)
        context.load_cert_chain(cert, key)
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        self.login = {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": ca,
            "ssl.certificate.location": str(Path(ca).with_name("edge.pem")),
            "ssl.key.location": str(Path(ca).with_name("edge.key")),
            "sasl.mechanism": "PLAIN",
            "sasl.username": USER.decode(),
            "sasl.password": PASSWORD.decode(),
        }
        return context

    def add_gates(self, context: ssl.SSLContext | None) -> None:
        loop = asyncio.new_event_loop()
        gates = []
        for broker, address in zip(BROKERS, self.brokers.split(","), strict=True):
            serve = functools.partial(self.gate, broker, int(address.split(":")[1]))
            server = loop.run_until_complete(asyncio.start_server(serve, "127.0.0.1", 0, ssl=context))
            port = server.sockets[0].getsockname()[1]
            self.mock("broker_set_host_port", broker, "127.0.0.1", port)
            gates.append(f"127.0.0.1:{port}")
        threading.Thread(target=loop.run_forever, daemon=True).start()
        self.brokers = ",".join(gates)

    async def gate(self, number: int, port: int, client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, EOFError), contextlib.closing(to_client):
            broker, to_broker = await asyncio.open_connection("127.0.0.1", port)
            with contextlib.closing(to_broker):
                if self.login:
                    if not (mechanism := await admit(client, to_client, broker, to_broker)):
                        return
                    self.mechanisms.add(mechanism)
                await asyncio.gather(self.copy_requests(number, client, to_broker), self.copy_answers(number, broker, to_client))

    async def copy_requests(self, number: int, client: asyncio.StreamReader, to_broker: asyncio.StreamWriter) -> None:
        while data := await client.read(1 << 16):
            await self.send(number, data, to_broker)
        to_broker.close()

    async def copy_answers(self, number: int, broker: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        while True:
            await self.send(number, sized(mended(await frame(broker))), to_client)

    async def send(self, number: int, data: bytes, writer: asyncio.StreamWriter) -> None:
        while data:
            count = self.bytes_per_s.get(number)
            if count is not None:
                await asyncio.sleep(0.05)
            count = len(data) if count is None else count // 20
            writer.write(data[:count])
            data = data[count:]


async def admit(
    client: asyncio.StreamReader,
    to_client: asyncio.StreamWriter,
    broker: asyncio.StreamReader,
    to_broker: asyncio.StreamWriter,
) -> str | None:
    """Answers the requests up to the end of the login. Returns the mechanism of a login that has succeeded."""
    mechanism, steps = "", None
    while True:
        request = await frame(client)
        api, version, correlation, id_bytes = struct.unpack_from(">hh4sh", request)
        body = request[10 + max(id_bytes, 0) :]
        if api == API_VERSIONS:
            to_broker.write(sized(request))
            answer = mended(await frame(broker))
            if version < 3:
                count = struct.unpack_from(">i", answer, 6)[0]
                sasl = struct.pack(">6h", SASL_HANDSHAKE, 0, 1, SASL_AUTHENTICATE, 0, 1)
                answer = answer[:6] + struct.pack(">i", count + 2) + sasl + answer[10:]
            to_client.write(sized(answer))
        elif api == SASL_HANDSHAKE:
            mechanism = body[2:].decode()
            steps = plain() if mechanism == "PLAIN" else scram("sha" + mechanism[-3:])
            next(steps)
            to_client.write(sized(correlation + struct.pack(">hi", 0, 1) + body))
        elif api == SASL_AUTHENTICATE and steps:
            lifetime = bytes(8 * version)
            try:
                to_client.write(sized(correlation + struct.pack(">hh", 0, -1) + sized(steps.send(body[4:])) + lifetime))
            except StopIteration as end:
                text = b"Authentication failed: Invalid username or password"
                refusal = struct.pack(">hh", AUTHENTICATION_FAILED, len(text)) + text
                head = refusal if end.value is None else struct.pack(">hh", 0, -1)
                to_client.write(sized(correlation + head + sized(end.value or b"") + lifetime))
                return None if end.value is None else mechanism
        else:
            return None


def plain() -> Generator[bytes, bytes, bytes | None]:
    """RFC 4616. A mechanism returns its last answer, or None for a wrong login."""
    return b"" if (yield b"").split(b"\0")[1:] == [USER, PASSWORD] else None


def scram(digest: str) -> Generator[bytes, bytes, bytes | None]:
    """RFC 5802, without channel binding."""
    first = (yield b"").split(b",", 2)[2]
    fields = dict(field.split(b"=", 1) for field in first.split(b","))
    salt, nonce = os.urandom(16), fields[b"r"] + os.urandom(8).hex().encode()
    challenge = b"r=%s,s=%s,i=4096" % (nonce, base64.b64encode(salt))
    final, proof = (yield challenge).rsplit(b",p=", 1)
    salted, said = hashlib.pbkdf2_hmac(digest, PASSWORD, salt, 4096), b",".join([first, challenge, final])
    client_key = hmac.digest(salted, b"Client Key", digest)
    signature = hmac.digest(hashlib.new(digest, client_key).digest(), said, digest)
    expected = bytes(a ^ b for a, b in zip(client_key, signature, strict=True))
    if fields[b"n"] != USER or not final.endswith(nonce) or base64.b64decode(proof) != expected:
        return None
    return b"v=" + base64.b64encode(hmac.digest(hmac.digest(salted, b"Server Key", digest), said, digest))


async def frame(reader: asyncio.StreamReader) -> bytes:
    return await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big"))


def sized(data: bytes) -> bytes:
    return len(data).to_bytes(4, "big") + data


def mended(original: bytes) -> bytes:
    """The answer of a real broker."""
    answer = bytearray(original)
    # A broker that refuses the version of ApiVersions lists its own versions in the oldest format (KIP-511).
    if answer[4:9] == b"\0\x23\x01\0\x12":
        answer[6:] = struct.pack(">i", 1) + answer[7:13]
    # A transaction with the value `aborted` joins the list of aborted ones, which stands before a replica id of -1.
    if b"aborted" in answer and (batch := re.search(rb"(?s)\x02.{4}\0\x10", answer)):
        start = batch.start() - 16
        at = answer.rindex(b"\xff" * 4, 0, start) - 1
        answer[at : at + 1] = b"\2" + answer[start + 43 : start + 51] + answer[start : start + 8] + b"\0"
    # A marker gets its checksum. The pattern is the version 2, an empty checksum, and the attributes of a marker.
    for magic in [found.start() for found in re.finditer(rb"\x02\0{5}\x30", answer)]:
        end = magic - 4 + int.from_bytes(answer[magic - 8 : magic - 4], "big")
        answer[magic + 1 : magic + 5] = crc32c(answer[magic + 5 : end]).to_bytes(4, "big")
    return bytes(answer)


def crc32c(data: bytearray) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def main() -> None:
    cluster = Cluster(sys.argv[1:])
    print(json.dumps(cluster.brokers), flush=True)
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        print(json.dumps(getattr(cluster, method)(*arguments)), flush=True)


if __name__ == "__main__":
    main()
