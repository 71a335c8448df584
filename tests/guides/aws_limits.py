"""The limits of AWS IoT Core that Mosquitto lacks: mutual TLS on port 8884 in front of a Mosquitto on port 1884, for MQTT 5."""

import asyncio
import ssl

PUBLISH, SUBSCRIBE = 3, 8


def text_at(body, at):
    end = at + 2 + int.from_bytes(body[at : at + 2], "big")
    return body[at + 2 : end], end


def is_allowed(first, body):
    if first >> 4 == PUBLISH:
        topic, _ = text_at(body, 0)
        is_retained, is_qos_2 = first & 1, first & 4
        return len(topic) <= 256 and topic.count(b"/") <= 7 and not is_retained and not is_qos_2
    if first >> 4 == SUBSCRIBE:
        at, filters = 3 + body[2], 0
        while at < len(body):
            at, filters = text_at(body, at)[1] + 1, filters + 1
        return filters <= 8
    return True


async def forward(reader, writer):
    try:
        while True:
            head = await reader.readexactly(2)
            while head[-1] & 128:
                head += await reader.readexactly(1)
            body = await reader.readexactly(sum((byte & 127) << 7 * at for at, byte in enumerate(head[1:])))
            if not is_allowed(head[0], body):
                print("closing after", head + body[:60], flush=True)
                break
            writer.write(head + body)
    except (EOFError, OSError):
        pass
    writer.close()


async def serve(reader, writer):
    broker = await asyncio.open_connection("127.0.0.1", 1884)
    await asyncio.gather(forward(reader, broker[1]), forward(broker[0], writer))


async def main():
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("pki/server.pem", "pki/server.key")
    tls.load_verify_locations("pki/ca.pem")
    tls.verify_mode = ssl.CERT_REQUIRED
    server = await asyncio.start_server(serve, "127.0.0.1", 8884, ssl=tls)
    print("running", flush=True)
    await server.serve_forever()


asyncio.run(main())
