deviceList:
  - name: boiler
    profileName: Boiler
    protocols:
      modbus-tcp: { Address: 127.0.0.1, Port: 1502, UnitID: 1, Timeout: 5 }
    autoEvents:
      - { sourceName: Status, interval: 1m30s }
      - { sourceName: Flow, interval: 500ms, onChange: true }
      - { sourceName: Target, interval: 2s, onChange: true, onChangeThreshold: 0.5 }
