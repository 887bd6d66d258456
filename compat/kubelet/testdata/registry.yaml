version: 0.1
storage: {filesystem: {rootdirectory: /var/lib/registry}}
http: {addr: "10.77.0.1:5000"}
