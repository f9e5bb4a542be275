image: shop
replicas: 2
greeting: hello
fault: ""      # makes the application's pods fail
hookFault: ""  # makes the pre-upgrade hook fail
storage: true
