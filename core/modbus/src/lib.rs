//! A Modbus master for RTU and TCP, without IO.
