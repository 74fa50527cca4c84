"""Messages by SMS."""
