"""Tables and details of objects: read with the services, formatted with `render`."""
