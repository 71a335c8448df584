"""A Sparkplug host by pysparkplug. Usage: host.py PORT.

Prints each message of the edge node. Writes `target` after a birth with its first value, and then asks for a rebirth.
"""
import sys

import paho.mqtt.client as mqtt
import pysparkplug as sp

PAYLOADS = {kind.__name__.upper(): kind for kind in (sp.NBirth, sp.NDeath, sp.DBirth, sp.DData, sp.DDeath)}


def command(topic, kind, name, datatype, value):
    client.publish(f"spBv1.0/plant/{topic}", kind(1, (sp.Metric(1, name, datatype, value=value),)).encode())


def on_message(_client, _data, message):
    kind = message.topic.split("/")[2]
    if kind not in PAYLOADS:
        return
    payload = PAYLOADS[kind].decode(message.payload)
    metrics = [payload.bd_seq_metric] if kind == "NDEATH" else getattr(payload, "metrics", [])
    values = {metric.name: metric.value for metric in metrics}
    print(kind, f"qos={message.qos}", f"seq={getattr(payload, 'seq', None)}", values, flush=True)
    if kind == "DBIRTH" and values["target"] == 100.9:
        command("DCMD/edge/meter", sp.DCmd, "target", sp.DataType.DOUBLE, -21.5)
    if kind == "DDATA":
        command("NCMD/edge", sp.NCmd, "Node Control/Rebirth", sp.DataType.BOOLEAN, True)


client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2)
client.on_message = on_message
client.connect("127.0.0.1", int(sys.argv[1]))
client.subscribe("spBv1.0/plant/#", 1)
client.publish("spBv1.0/STATE/scada", sp.State(1, True).encode(), 1, True)
client.loop_forever()
