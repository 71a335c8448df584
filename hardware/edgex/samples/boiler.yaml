name: Boiler
manufacturer: Example
model: B-200
deviceResources:
  - name: Flow
    attributes: { primaryTable: INPUT_REGISTERS, startingAddress: 3, rawType: Int16 }
    properties: { valueType: Float32, readWrite: R, scale: 0.1, units: °C }
  - name: Target
    attributes: { primaryTable: HOLDING_REGISTERS, startingAddress: 5, rawType: Int16 }
    properties: { valueType: Float32, readWrite: RW, scale: 0.1, maximum: 80, units: °C }
  - name: Pump
    isHidden: true
    attributes: { primaryTable: COILS, startingAddress: 0 }
    properties: { valueType: Bool, readWrite: RW }
  - name: Service
    isHidden: true
    attributes: { primaryTable: HOLDING_REGISTERS, startingAddress: 90 }
    properties: { valueType: Uint16, readWrite: RW }
deviceCommands:
  - name: Status
    readWrite: R
    resourceOperations:
      - { deviceResource: Flow }
      - { deviceResource: Pump, mappings: { true: ON, false: OFF } }
