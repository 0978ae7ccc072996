# A Nomad job. api.yaml is its equivalent for orchestr8.
job "api" {
  type = "service"

  update {
    max_parallel = 1
  }

  group "api" {
    count = 2

    network {
      port "http" { to = 8080 }
    }

    service {
      name     = "api"
      provider = "nomad"
      port     = "http"

      check {
        type     = "http"
        path     = "/healthz"
        interval = "2s"
        timeout  = "1s"
      }
    }

    task "server" {
      driver       = "docker"
      kill_timeout = "1s"

      config {
        image   = "registry.lab:5000/web:1"
        ports   = ["http"]
        volumes = ["local/index.html:/www/index.html"]
      }

      env {
        LEVEL = "info"
      }

      template {
        destination = "local/index.html"
        data        = "<h1>API</h1>\n"
      }

      resources {
        cpu    = 100
        memory = 64
      }
    }
  }
}
