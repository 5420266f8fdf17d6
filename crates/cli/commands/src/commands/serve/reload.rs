//! SIGHUP: reads the configuration file again, and applies the settings that can change while the server runs.

use dlog_broker::Broker;
use dlog_metadata::configs::broker::ServerValues;

use super::ServeArgs;
use super::logging::Loggers;
use crate::config::resolve::Resolved;

/// Logs a warning for each given setting that has no effect.
pub fn warn_of_idle_settings(resolved: &Resolved) {
    for (given, why) in resolved.without_effect() {
        tracing::warn!(event = "settings_not_applied", setting = given.name, origin = %given.origin, why, "a setting has no effect in this server");
    }
}

/// Reads file and environment again. Flags stay as they are. After an error, which is logged, nothing changes.
pub fn reload(arguments: &ServeArgs, broker: &Broker, loggers: &Loggers) {
    let resolved = match arguments.resolve() {
        Ok(resolved) => resolved,
        Err(error) => {
            tracing::error!(event = "settings_not_applied", %error, "the settings were not reloaded: the new ones are invalid");
            return;
        }
    };
    warn_of_idle_settings(&resolved);
    let mut reloaded = match broker.reload(&resolved.server.broker.settings) {
        Ok(reloaded) => reloaded,
        Err(error) => {
            tracing::error!(event = "settings_not_applied", %error, "the settings were not reloaded: the new ones are invalid");
            return;
        }
    };
    // The broker cannot change the log level, but this process can.
    let log_level = ServerValues::log_level.name;
    reloaded.need_restart.retain(|name| *name != log_level);
    match loggers.rebase(&resolved.server.log_level) {
        Ok(true) => drop(
            reloaded
                .changed
                .insert(log_level, Some(resolved.server.log_level)),
        ),
        Ok(false) => {}
        Err(error) => tracing::error!(
            event = "settings_not_applied",
            error,
            "the log level was not changed"
        ),
    }
    for (setting, value) in &reloaded.changed {
        let value = value.as_deref().unwrap_or("default");
        tracing::info!(
            event = "setting_changed",
            setting,
            value,
            "a setting changed"
        );
    }
    for setting in &reloaded.need_restart {
        tracing::warn!(
            event = "settings_not_applied",
            setting,
            "a changed setting needs a restart"
        );
    }
    tracing::info!(changed = reloaded.changed.len(), "settings reloaded");
}
