"""Controls python-dbusmock's BlueZ on the guide's private bus: bluez.py adapter|scanning|first|bthome|ruuvi|forged [HEX]."""
import sys

import dbus
import dbus.lowlevel

DEVICE = "/org/bluez/hci0/dev_A4_C1_38_00_00_01"
INTERFACE = "org.bluez.Device1"
bus, verb = dbus.SystemBus(), sys.argv[1]
root = bus.get_object("org.bluez", "/")
data = dbus.ByteArray(bytes.fromhex("".join(sys.argv[2:])))
if verb == "ruuvi":
    changed = {"ManufacturerData": dbus.Dictionary({dbus.UInt16(0x0499): data}, "qv")}
else:
    changed = {"ServiceData": dbus.Dictionary({"0000fcd2-0000-1000-8000-00805f9b34fb": data}, "sv")}
changed = dbus.Dictionary(changed, "sv")
change = [INTERFACE, changed, dbus.Array([], "s")]

if verb == "adapter":
    root.AddAdapter("hci0", "gw")
    root.AddDevice("hci0", "A4:C1:38:00:00:01", "sensor")
elif verb == "scanning":
    sys.exit(not bus.get_object("org.bluez", "/org/bluez/hci0").Get("org.bluez.Adapter1", "Discovering"))
elif verb == "first":
    added = [dbus.ObjectPath(DEVICE), {INTERFACE: changed}]
    root.EmitSignal("org.freedesktop.DBus.ObjectManager", "InterfacesAdded", "oa{sa{sv}}", added, signature="sssav")
elif verb == "forged":
    for name in (name for name in bus.list_names() if name.startswith(":")):
        signal = dbus.lowlevel.SignalMessage(DEVICE, dbus.PROPERTIES_IFACE, "PropertiesChanged")
        signal.set_destination(name)
        signal.append(*change, signature="sa{sv}as")
        bus.send_message(signal)
    bus.list_names()
else:
    bus.get_object("org.bluez", DEVICE).EmitSignal(dbus.PROPERTIES_IFACE, "PropertiesChanged", "sa{sv}as", change, signature="sssav")
