//! Tests of the control loop with scripted members.

mod conserve;
mod driver;
mod settings;
