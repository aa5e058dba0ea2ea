"""The ``ha.*`` commands: status, resources, rules and groups, arming, recovery and forecasts."""
