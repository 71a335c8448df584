// Clients of MQTT.js with their defaults, for backlog.py. Each line of the input is a message in JSON.
const readline = require("node:readline");
const mqtt = require("mqtt");

/** @type {Map<number, import("mqtt").MqttClient>} */
const clients = new Map();

/** @param {{port: number, level: 3 | 4 | 5, topic: string, payload: string, qos: 0 | 1 | 2}} message */
function publish({ port, level, topic, payload, qos }) {
  let client = clients.get(port);
  if (!client) {
    const protocolId = level === 3 ? "MQIsdp" : "MQTT";
    client = mqtt.connect(`mqtt://127.0.0.1:${port}`, { protocolVersion: level, protocolId });
    client.on("error", () => {}); // the outage
    clients.set(port, client);
  }
  client.publish(topic, payload, { qos });
}

readline.createInterface(process.stdin).on("line", (line) => publish(JSON.parse(line)));
