//! Rule SQL: plans, their evaluation and their state.
