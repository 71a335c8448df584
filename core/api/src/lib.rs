//! The requests and answers of the HTTP API, shared by the node and the command line.
